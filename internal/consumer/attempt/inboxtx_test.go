package attempt

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"
	"time"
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
		if got := mayBeCausedByWait(c.result, c.wait); got != c.want {
			t.Errorf("%v after a wait of %s: got %t", c.result, c.wait, got)
		}
	}
}
