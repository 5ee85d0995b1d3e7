package transporttest

import (
	"context"
	"fmt"
	"strconv"
	"sync"

	"github.com/capbus/gocap/transport"
)

func partitionCases() []testCase {
	return []testCase{{
		name:  "keys stay in order while receivers come and go",
		why:   "Partitioned: the messages of a key arrive in order, and receivers share the partitions.",
		needs: func(tr transport.Transport) bool { return tr.Traits().Partitioned },
		run:   checkRebalance,
	}}
}

func sharesMessages(tr transport.Transport) bool { return !tr.Traits().Partitioned }
func sharesTopics(tr transport.Transport) bool {
	return sharesMessages(tr) || !tr.Traits().OrderPerTopic
}

// checkRebalance allows duplicates, which the inbox removes, but no gap.
func checkRebalance(e *env) {
	const keys = 24
	topics := []string{"keyed.a", "keyed.b"}
	if e.tr.Traits().OrderPerTopic {
		topics = topics[:1]
	}
	var mu sync.Mutex
	next, served := map[string]int{}, map[*receiver]bool{}
	rounds, arrived := 0, 0
	start := func() *receiver {
		src := transport.Source{Group: e.group("g"), Topics: topics, Window: 10, Ordered: true}
		return e.startSource(src, func(_ context.Context, d *delivery) {
			mu.Lock()
			defer mu.Unlock()
			key := d.msg.Headers[transport.HeaderKey]
			if n, _ := strconv.Atoi(string(d.msg.Body)); n > next[key] {
				e.Errorf("key %s: message %d arrived before %d", key, n, next[key])
			} else if n == next[key] {
				next[key]++
				arrived++
			}
			served[d.r] = true
			d.ack()
		})
	}
	sendRound := func() {
		msgs := make([]*transport.Message, keys)
		for i := range msgs {
			msgs[i] = e.message(topics[rounds%len(topics)], strconv.Itoa(rounds))
			msgs[i].Headers[transport.HeaderKey] = fmt.Sprint("key", i)
		}
		e.send(msgs...).stored()
		rounds++
	}
	until := func(what string, step func(), condition func() bool) {
		for overdue, done := e.after(), false; !done; e.pause() {
			select {
			case <-overdue:
				e.Fatalf("not within %v: %s", e.wait, what)
			default:
			}
			step()
			mu.Lock()
			done = condition()
			mu.Unlock()
		}
	}
	first := start()
	until("the first receiver gets messages", sendRound, func() bool { return served[first] })
	second := start()
	until("the second receiver gets a share", sendRound, func() bool { return served[second] })
	first.stop()
	sendRound()
	until("all messages arrive", func() {}, func() bool { return arrived == rounds*keys })
}
