package enginetest

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

const sizeLimit = 500

var errOverLimit = errors.New("the message is too large")

// limitedQueue counts headers towards sizeLimit.
type limitedQueue struct{ transport.Transport }

func (limitedQueue) Validate(m *transport.Message) error {
	size := len(m.Body)
	for name, value := range m.Headers {
		size += len(name) + len(value)
	}
	if size > sizeLimit {
		return errOverLimit
	}
	return nil
}

func TestLargestAcceptedMessageWithAKeyNamesItsPublisher(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		base := testrig.New(t, cap.Options{})
		r := base.Again(t, cap.Options{Transport: limitedQueue{base.Queue}, AllowUnroutable: true}).Started(t)
		for size := sizeLimit; ; size-- {
			err := r.Publish(t.Context(), cap.NoTx, "t", strings.Repeat("x", size), cap.WithKey("k"))
			if !errors.Is(err, errOverLimit) {
				testrig.MustDo(t, err)
				break
			}
		}
		testrig.Elapse(time.Second)
		sent := base.Queue.Sent()
		if len(sent) != 1 || sent[0].Headers[wire.HeaderPublisher] == "" {
			t.Errorf("sent %v, want one message with its publisher", sent)
		}
	})
}
