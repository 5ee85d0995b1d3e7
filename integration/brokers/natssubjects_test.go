package brokers

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/transport/nats"
)

func TestNATSReportsMisspelledSubjects(t *testing.T) {
	t.Parallel()
	tr := nats.New(nats.Config{URL: startNATS(t, nil).ClientURL(), AllowLoss: true, Subjects: []string{"a.#", "b*", "c.>,d.>", "e.>", "f.*", "g"}})
	closing(t, tr)
	if risks := strings.Join(tr.Audit(t.Context()).Risks, "\n"); strings.Count(risks, "probably misses") != 3 {
		t.Errorf("the risks are:\n%s", risks)
	}
}
