package pulsar

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/transport"
)

func TestNamesInPulsarSyntax(t *testing.T) {
	t.Parallel()
	for topic, want := range map[string]struct{ refused, noted, resolved bool }{
		"orders":                          {resolved: true},
		"persistent://shop/eu/orders":     {refused: true, resolved: true},
		"shop/eu/orders":                  {refused: true, resolved: true},
		"shop/us/orders":                  {refused: true},
		"public/default/orders":           {refused: true},
		"persistent://bank/eu/orders":     {refused: true},
		"non-persistent://shop/eu/orders": {refused: true},
		"orders-partition-3":              {noted: true},
		"home/kitchen/lamp":               {},
	} {
		m := &transport.Message{ID: "1", Topic: topic}
		plain := New(Config{WithoutAdmin: true, Namespace: "shop/eu"})
		for _, err := range []error{plain.Validate(m), plain.checkSource(transport.Source{Group: "g", Topics: []string{topic}})} {
			if (err != nil) != want.refused || err != nil && !strings.Contains(err.Error(), "short name") {
				t.Errorf("%s: got %v", topic, err)
			}
		}
		if plain.pulsarTopic(topic) != escape(topic) {
			t.Errorf("%s has left the released layout", topic)
		}
		if err := New(Config{WithoutAdmin: true, Namespace: "shop/eu", Topic: "all"}).Validate(m); err != nil {
			t.Errorf("with Config.Topic, %s is refused: %v", topic, err)
		}
		if risks := strings.Join(plain.Audit(t.Context()).Risks, "\n"); strings.Contains(risks, "short name") != want.noted {
			t.Errorf("%s has the risks %q", topic, risks)
		}
		forCAP := New(Config{WithoutAdmin: true, Namespace: "shop/eu", DotNetCAP: true})
		if err := forCAP.Validate(m); (err == nil) != want.resolved || err == nil && forCAP.pulsarTopic(topic) != "orders" {
			t.Errorf("with DotNetCAP, %s becomes %s: %v", topic, forCAP.pulsarTopic(topic), err)
		}
	}
}

func TestGroupNeedsOneSpellingOfATopic(t *testing.T) {
	t.Parallel()
	err := New(Config{WithoutAdmin: true, DotNetCAP: true}).checkSource(transport.Source{Group: "g", Topics: []string{"a", "public/default/a"}})
	if err == nil || !strings.Contains(err.Error(), "one spelling") {
		t.Errorf("got %v", err)
	}
}
