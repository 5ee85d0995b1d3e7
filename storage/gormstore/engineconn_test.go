package gormstore

import (
	"testing"

	"github.com/capbus/gocap/internal/bridge/startctx"
)

func TestProbeGetsTheValuesOfTheLatestStart(t *testing.T) {
	t.Parallel()
	var kept keptConns
	if kept.startValues(t.Context()) == nil {
		t.Error("a probe before the start gets no values")
	}
	for range 2 {
		started := startctx.Mark(t.Context())
		want := startctx.Of(started)
		if kept.startValues(started) != want {
			t.Error("a statement of the bus gets other values than those of its start")
		}
		if kept.startValues(t.Context()) != want {
			t.Error("a probe gets other values than those of the latest start")
		}
	}
}
