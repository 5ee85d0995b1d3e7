package redis

import (
	"slices"
	"testing"

	"github.com/capbus/gocap/transport"
)

// Another environment may have a group of the same name in database 0.
func TestCommandsThatDeleteAGroupNameItsDatabase(t *testing.T) {
	t.Parallel()
	for url, cli := range map[string]string{"redis://localhost": "redis-cli -c", "redis://localhost/3": "redis-cli -c -n 3"} {
		tr := New(Config{URL: url})
		t.Cleanup(func() { _ = tr.Close() })
		got := tr.DescribeQueue(transport.Source{Group: "g.v1", Topics: []string{"a"}}).Delete
		want := []string{cli + " DEL 'gocap:patterns:g.v1'", cli + " XGROUP DESTROY a g.v1"}
		if !slices.Equal(got, want) {
			t.Errorf("for %s, the commands are %q, want %q", url, got, want)
		}
	}
}
