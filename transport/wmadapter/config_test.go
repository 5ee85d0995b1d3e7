package wmadapter_test

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/transport/wmadapter"
)

func TestValidateNamesEveryProblem(t *testing.T) {
	t.Parallel()
	err := wmadapter.New(wmadapter.Config{Routing: true, Publishers: -1, CloseTimeout: -1}).Validate()
	if err == nil {
		t.Fatal("no error")
	}
	for _, want := range []string{"neither Publisher nor Subscriber", "Outcome", "Publishers is negative", "CloseTimeout is negative"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not say %q: %v", want, err)
		}
	}
}

func TestPublisherMustSayWhatBecomesOfUnroutableMessages(t *testing.T) {
	t.Parallel()
	err := over(new(foreign), func(c *wmadapter.Config) { c.AllowLoss = false }).Validate()
	for _, want := range []string{"Routing", "KeepsLog", "AllowLoss"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not name %s: %v", want, err)
		}
	}
	for name, cfg := range map[string]wmadapter.Config{
		"Routing":       {Publisher: new(foreign), Routing: true, Outcome: func(err error) error { return err }},
		"KeepsLog":      {Publisher: new(foreign), KeepsLog: true},
		"AllowLoss":     {Publisher: new(foreign), AllowLoss: true},
		"NoQueue":       {Publisher: new(foreign), NoQueue: true},
		"only receives": {Subscriber: wmadapter.Shared(new(foreign))},
	} {
		if err := wmadapter.New(cfg).Validate(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestNamesAreDifferentAndPlain(t *testing.T) {
	t.Parallel()
	const limit = 40
	name := wmadapter.Names("-.", limit)
	seen := map[string]string{}
	long := strings.Repeat("x", limit)
	for _, topic := range []string{
		"a", "A", "a.b", "a_b", "a b", "a_20b", "a__b", ".", "..", "a.", ".a", "a..b", "_2e", "grün", "日本",
		long, long + "x", long + "y", strings.Repeat("日", 50), "a\x00", "#", "*",
	} {
		n := name(topic)
		if other, there := seen[n]; there {
			t.Errorf("%q and %q are both %q", topic, other, n)
		}
		seen[n] = topic
		if len(n) > limit || strings.Trim(n, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._") != "" ||
			strings.HasPrefix(n, ".") || strings.HasSuffix(n, ".") || strings.Contains(n, "..") {
			t.Errorf("%q becomes %q", topic, n)
		}
	}
}

// Subscriptions are siblings only on a transport with one of these traits.
func TestNoOrderAcrossTopicsIsClaimed(t *testing.T) {
	t.Parallel()
	if traits := over(new(foreign), func(*wmadapter.Config) {}).Traits(); traits.SingleActive || traits.Partitioned {
		t.Errorf("the traits are %+v", traits)
	}
}
