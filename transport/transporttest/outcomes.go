package transporttest

import (
	"errors"
	"strconv"
	"strings"

	"github.com/capbus/gocap/transport"
)

func outcomeCases() []testCase {
	return []testCase{
		{
			name:  "a topic without a subscription is unroutable",
			why:   "ErrUnroutable means that no queue is bound to the topic. The message is sent again later.",
			needs: claimsRouting,
			run:   checkUnroutable,
		},
		{
			name:  "each message of a batch has its own outcome",
			why:   "It returns one error per message, in the same order.",
			needs: claimsRouting,
			run:   checkOutcomes,
		},
		{
			name: "a name that cannot be sent harms no other message",
			why:  "ErrRejected means that the message itself is at fault (invalid name). One error per message.",
			run:  checkBadNames,
		},
		{
			name: "a message that is too large is refused alone",
			why:  "MaxMessage is the broker's limit in bytes. ErrPermanent, joined to ErrRejected, fails the message without further attempts.",
			needs: func(tr transport.Transport) bool {
				m := tr.Traits().MaxMessage
				return m > 0 && m <= 1<<26
			},
			run: checkTooLarge,
		},
		{
			name:  "no message of a key passes a refused one",
			why:   "PipelinesKeys: no message of a Send is stored before an earlier one of its topic and key, or without it.",
			needs: func(tr transport.Transport) bool { return tr.Traits().PipelinesKeys },
			run:   checkPipelinedKey,
		},
		{
			name: "the same id may be sent twice",
			why:  "An unknown outcome: the message counts as attempted and is sent again.",
			run:  checkSameID,
		},
	}
}

// wantErrors checks one answer a message; nil is success.
func (e *env) wantErrors(res *result, want ...error) {
	e.Helper()
	for i, err := range res.wait() {
		if i < len(want) && !errors.Is(err, want[i]) {
			e.Errorf("message %d: got %v, want %v", i, err, want[i])
		}
	}
}

// checkPipelinedKey allows the messages before the refused one to fail without blame.
func checkPipelinedKey(e *env) {
	const length, refused = 20, 10
	r := e.startOrdered("g", 2*length, "outcome.run")
	r.sync()
	run := func() []*transport.Message {
		msgs := e.messages("outcome.run", length)
		for _, m := range msgs {
			m.Headers[transport.HeaderKey] = "k"
		}
		return msgs
	}
	if limit := e.tr.Traits().MaxMessage; limit > 0 && limit <= 1<<26 {
		msgs := run()
		msgs[refused].Body = make([]byte, limit+1)
		for i, err := range e.try(e.Context(), msgs...).wait() {
			if i >= refused && err == nil || i < refused && errors.Is(err, transport.ErrRejected) {
				e.Errorf("message %d: %v; only message %d is too large", i, err, refused)
			}
		}
	}
	e.send(run()...).stored()
	for next := 0; next < length; {
		d := r.next()
		if n, _ := strconv.Atoi(string(d.msg.Body)); n > next {
			e.Fatalf("message %d arrived before %d", n, next)
		} else if n == next {
			next++
		}
		d.ack()
	}
}

// checkBadNames sends what Publish would have refused: an engine with rows of
// another program in its table would do so.
func checkBadNames(e *env) {
	bad := []string{
		"",
		strings.Repeat("x", transport.MaxTopicBytes+1),
		"outcome.\x00",
		"outcome.\xff",
	}
	r := e.receive("g", 10, "outcome.a")
	for _, topic := range bad {
		res := e.try(e.Context(), e.message("outcome.a", "0"), e.message(topic, ""), e.message("outcome.a", "1"))
		e.sameBodies(r.nextAcked(2), 2)
		errs := res.wait()
		if len(errs) != 3 {
			continue
		}
		if errs[0] != nil || errs[2] != nil {
			e.Errorf("topic %.20q: the messages beside it got %v and %v", topic, errs[0], errs[2])
		}
		if errors.Is(errs[1], transport.ErrUnavailable) {
			e.Errorf("topic %.20q: %v: one bad name opens the circuit breaker", topic, errs[1])
		}
	}
}

func checkUnroutable(e *env) {
	e.receive("other", 10, "outcome.other")
	m := e.message("outcome.a", "0")
	e.wantErrors(e.try(e.Context(), m), transport.ErrUnroutable)
	r := e.receive("g", 10, "outcome.a")
	res := e.try(e.Context(), m)
	e.sameBodies(r.nextAcked(1), 1)
	e.wantErrors(res, nil)
}

func checkOutcomes(e *env) {
	r := e.receive("g", 10, "outcome.a")
	res := e.try(e.Context(),
		e.message("outcome.unbound", ""),
		e.message("outcome.a", "0"),
		e.message("outcome.unbound", ""),
		e.message("outcome.unbound2", ""),
		e.message("outcome.a", "1"))
	e.sameBodies(r.nextAcked(2), 2)
	no := transport.ErrUnroutable
	e.wantErrors(res, no, nil, no, no, nil)
}

func checkTooLarge(e *env) {
	r := e.receive("g", 10, "outcome.a")
	large := e.message("outcome.a", strings.Repeat("x", e.tr.Traits().MaxMessage+1))
	res := e.try(e.Context(), e.message("outcome.a", "0"), large, e.message("outcome.a", "1"))
	e.sameBodies(r.nextAcked(2), 2)
	e.wantErrors(res, nil, transport.ErrPermanent, nil)
}

func checkSameID(e *env) {
	r := e.receive("g", 10, "outcome.a")
	m := e.message("outcome.a", "0")
	for range 2 {
		res := e.try(e.Context(), m)
		if got := r.nextAcked(1)[0]; got.ID != m.ID {
			e.Errorf("message %q came, not %q", got.ID, m.ID)
		}
		e.wantErrors(res, nil)
	}
}
