package processor

import (
	"maps"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

func TestReadAheadEndsAtARowThatIsNotDue(t *testing.T) {
	t.Parallel()
	rows := []storage.Head{{ID: storage.ID{1}}, {ID: storage.ID{2}}, {ID: storage.ID{3}, DueIn: time.Second}, {ID: storage.ID{4}}}
	got := successors(rows, []storage.ID{{1}}, func(storage.Head) bool { return true }, 1<<20)
	if want := (map[storage.ID]storage.ID{{2}: {1}}); !maps.Equal(got, want) {
		t.Errorf("got the successors %v, want %v", got, want)
	}
}

func TestKeyRunThatHasSeenACrashIsLeftToAPoll(t *testing.T) {
	t.Parallel()
	for takeovers, want := range []int{2, 0, 0} {
		ahead := readAhead{next: map[storage.ID]aheadRow{}}
		run := []*storage.Record{{ID: storage.ID{2}}, {ID: storage.ID{3}, Takeovers: takeovers}}
		ahead.keep(new(engine.InFlight).Begin(), run, &selection{before: map[storage.ID]storage.ID{{2}: {1}, {3}: {2}}})
		if got := ahead.take(storage.ID{1}, queueKey{}, len(run)); len(got) != want {
			t.Errorf("after %d takeovers, %d rows start without a poll, want %d", takeovers, len(got), want)
		}
	}
}

func TestReadAheadEndsAtTheRowOfAnotherLiveInstance(t *testing.T) {
	t.Parallel()
	const self = 1
	rows := []storage.Head{
		{ID: storage.ID{1}, Key: "k", Owner: self, Living: true},
		{ID: storage.ID{2}, Key: "k"},
		{ID: storage.ID{3}, Key: "k", Owner: 2, Living: true},
		{ID: storage.ID{4}, Key: "k"},
	}
	asked := map[string]*request{"k": {next: true, succeeded: storage.ID{9}, took: time.Millisecond}}
	got := successors(rows, []storage.ID{{1}}, readable(self, asked), 1<<20)
	if want := (map[storage.ID]storage.ID{{2}: {1}}); !maps.Equal(got, want) {
		t.Errorf("got the successors %v, want %v", got, want)
	}
}
