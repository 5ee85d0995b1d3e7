package subscribe_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/subscribe"
)

func TestReplyIsCheckedAsTo(t *testing.T) {
	t.Parallel()
	err := subscribe.Reply[string, int]("", nil, subscribe.Group("")).Validate()
	for _, want := range []string{"the handler is nil", "topic is empty", "the name is empty", "reply_test.go:"} {
		if err == nil || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v does not say %q", err, want)
		}
	}
}
