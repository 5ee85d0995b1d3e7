package attempt

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/sqltx/tx/ahead"
)

func TestWhichFailuresASlowBeginExcuses(t *testing.T) {
	t.Parallel()
	declined := errors.New("declined")
	for _, c := range []struct {
		result error
		wait   time.Duration
		want   bool
	}{
		{context.DeadlineExceeded, 5 * time.Millisecond, false},
		{context.DeadlineExceeded, 200 * time.Millisecond, true},
		{driver.ErrBadConn, 200 * time.Millisecond, true},
		{sql.ErrTxDone, 200 * time.Millisecond, true},
		{declined, 200 * time.Millisecond, false},
		{declined, 2 * time.Second, true},
		{Snooze(time.Hour), 2 * time.Second, false},
	} {
		var begin ahead.Statement
		begin.SetWait(c.wait)
		if got := mayBeCausedByWait(c.result, &begin); got != c.want {
			t.Errorf("%v after a wait of %s: got %t", c.result, c.wait, got)
		}
	}
}

func TestInterruptedBeginExcusesAFlattenedTimeout(t *testing.T) {
	t.Parallel()
	var begin ahead.Statement
	begin.SetWait(700 * time.Millisecond)
	begin.Interrupt()
	if !mayBeCausedByWait(errors.New("save: context deadline exceeded"), &begin) {
		t.Error("the failure counts as an attempt")
	}
	if mayBeCausedByWait(Snooze(time.Hour), &begin) {
		t.Error("a snooze is taken for a failure")
	}
}
