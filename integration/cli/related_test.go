package cli

import (
	"fmt"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/operator"
)

func TestRelatedMessagesAtAHighRate(t *testing.T) {
	t.Parallel()
	s := harness.NewStore(t, "postgres")
	harness.Must(t, s.Migrate(t.Context()))
	harness.Must(t, s.DB().Exec(`INSERT INTO cap_published (id, version, name, status, added_at, updated_at, expires_at, headers, body)
		SELECT lpad(i::text, 32, '0')::uuid, 'v1', 't', 2, now() + i * interval '1 ms', now(), now(),
		CASE WHEN i IN (24000, 25000, 29000) THEN '{"cap-corr-id":"c"}' ELSE '{}' END::bytea, '' FROM generate_series(1, 30000) AS i`).Error)
	id := func(i int) string { return fmt.Sprintf("00000000-0000-0000-0000-%012d", i) }

	op, err := operator.New(s, operator.Config{})
	harness.Must(t, err)
	m, err := op.Read(t.Context(), operator.Published, id(25000))
	harness.Must(t, err)
	found, err := op.Related(t.Context(), m)
	harness.Must(t, err)
	if got := found.Messages; len(got) != 2 || got[0].ID != id(24000) || got[1].ID != id(29000) || !found.Partial {
		t.Errorf("Related returned %+v", found)
	}
}
