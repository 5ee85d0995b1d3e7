package rocketmq

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/capbus/gocap/internal/remoting"
)

// Name servers do not replicate, and those without a disk forget their entries. A process that then
// stores a topic's keyQueues may not know a broker that is down. So the transport marks the lists that
// it has created, and only a list without that mark can take queues away from a running process.

// ownListMark begins a list that no operator has stored. Release 0.7.0 ignores it as an empty entry.
const ownListMark = ";"

// storedList is a name server's entry for a topic.
type storedList struct {
	queues     keyQueues
	byOperator bool // or by release 0.7.0
	err        error
}

func parseStoredList(text string) storedList {
	queues, err := parseKeyQueues(text)
	return storedList{queues: queues, byOperator: len(queues) > 0 && !strings.HasPrefix(text, ownListMark), err: err}
}

func (l storedList) String() string {
	if l.byOperator {
		return l.queues.String()
	}
	return ownListMark + l.queues.String()
}

// withEarlier adds the earlier lists of the name servers that have not answered. Their silence does not end a disagreement.
func withEarlier(lists, earlier map[string]storedList) map[string]storedList {
	all := map[string]storedList{}
	maps.Copy(all, earlier)
	maps.Copy(all, lists)
	return all
}

// mergeLists returns the queues that any name server has.
func mergeLists(lists, earlier map[string]storedList) (merged storedList) {
	for _, list := range withEarlier(lists, earlier) {
		merged.queues = merged.queues.union(list.queues)
		merged.byOperator = merged.byOperator || list.byOperator
		merged.err = cmp.Or(merged.err, list.err)
	}
	return merged
}

// disputed returns the lists if they differ, and otherwise nil.
func disputed(lists, earlier map[string]storedList) map[string]storedList {
	all := withEarlier(lists, earlier)
	merged := mergeLists(all, nil)
	for _, list := range all {
		if !slices.Equal(list.queues, merged.queues) {
			return all
		}
	}
	return nil
}

func describeDispute(topic string, lists map[string]storedList) string {
	var entries []string
	for _, addr := range slices.Sorted(maps.Keys(lists)) {
		entries = append(entries, fmt.Sprintf("%s has %q", addr, lists[addr].queues))
	}
	return fmt.Sprintf("the name servers disagree on the queues of RocketMQ topic %s (%s), so its keys can be reordered when one of them fails; "+
		"store the same list in all, see docs/rocketmq.md#order", topic, strings.Join(entries, ", "))
}

// repair stores the complete list where queues are missing, and updates lists. An operator's list only
// gets the queues of registered brokers, because the operator may be about to shorten the other lists too.
func (d *directory) repair(ctx context.Context, topic string, lists map[string]storedList, complete storedList, registered []remoting.Broker) {
	changes := map[string]storedList{}
	for addr, list := range lists {
		wanted := complete
		if list.byOperator {
			wanted.queues = list.queues.with(registered)
		}
		if !slices.Equal(wanted.queues, list.queues) {
			changes[addr] = wanted
		}
	}
	maps.Copy(lists, d.store(ctx, topic, changes))
}

// store writes a list to each name server, and returns those that were stored. The next fetch repairs the others.
func (d *directory) store(ctx context.Context, topic string, lists map[string]storedList) map[string]storedList {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	stored := map[string]storedList{}
	var mu sync.Mutex
	var writes sync.WaitGroup
	for addr, list := range lists {
		writes.Go(func() {
			conn, err := d.pool.Get(ctx, addr)
			if err == nil && conn.SetValue(ctx, keyNamespace, topic, list.String()) == nil {
				mu.Lock()
				defer mu.Unlock()
				stored[addr] = list
			}
		})
	}
	writes.Wait()
	return stored
}

// storeFirst writes the list of a new topic to all name servers.
func (d *directory) storeFirst(ctx context.Context, topic string, queues keyQueues) {
	lists := map[string]storedList{}
	for _, addr := range d.addrs {
		lists[addr] = storedList{queues: queues}
	}
	d.store(ctx, topic, lists)
}
