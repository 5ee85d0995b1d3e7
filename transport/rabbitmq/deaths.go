package rabbitmq

import (
	"math"
	"strings"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

// Headers that the broker adds to dead letters.
const (
	headerDeaths      = "x-death"
	headerFirstDeath  = "x-first-death-"
	headerLastDeath   = "x-last-death-"
	headerDeliveries  = "x-delivery-count"
	headerAcquired    = "x-acquired-count"
	deathByRejection  = "rejected"
	deathByExpiry     = "expired"
	headerParkPrefix  = "cap-parked-"
	headerParkReason  = "cap-parked-reason"
	headerParkQueue   = "cap-parked-queue"
	headerParkAttempt = "cap-parked-attempts"
)

// deaths are the entries of x-death, the latest first.
func deaths(h amqp091.Table) []amqp091.Table {
	list, _ := h[headerDeaths].([]any)
	var all []amqp091.Table
	for _, e := range list {
		if t, ok := e.(amqp091.Table); ok {
			all = append(all, t)
		}
	}
	return all
}

// failures counts the rejections in this queue. Negative counts from a sender are
// ignored, because they would cause endless retries.
func failures(h amqp091.Table, queue string) int {
	n := int64(0)
	for _, d := range deaths(h) {
		if d["queue"] == queue && d["reason"] == deathByRejection {
			count, _ := d["count"].(int64)
			n += min(max(count, 0), math.MaxInt32-n)
		}
	}
	return int(n)
}

// firstRoute is the exchange and routing key with which a dead-lettered message first
// reached the queue. If it was addressed straight to the queue, they are those of the
// first foreign queue that dead-lettered it, and empty if there is none.
func firstRoute(h amqp091.Table, queue string) (exchange, key string) {
	for _, death := range deaths(h) {
		e, k := routeOfDeath(death)
		switch from := death["queue"]; {
		case from == retryQueue(queue), from == waitQueue(queue), e == "" && k == queue:
		case from == queue:
			return e, k
		default:
			exchange = e
			key = k
		}
	}
	return exchange, key
}

// routeOfDeath is the exchange and routing key with which a message reached the queue that dead-lettered it.
func routeOfDeath(death amqp091.Table) (exchange, key string) {
	if keys, _ := death["routing-keys"].([]any); len(keys) > 0 {
		key, _ = keys[0].(string)
	}
	return text(death["exchange"]), key
}

// withoutDeaths is a copy of the headers as the sender made them.
func withoutDeaths(h amqp091.Table) amqp091.Table {
	clean := make(amqp091.Table, len(h))
	for k, v := range h {
		if k == headerDeaths || k == headerDeliveries || k == headerAcquired || strings.HasPrefix(k, headerFirstDeath) ||
			strings.HasPrefix(k, headerLastDeath) || strings.HasPrefix(k, headerParkPrefix) {
			continue
		}
		clean[k] = v
	}
	return clean
}

// withDeathsAsText is a copy of the headers in which those that the sender did not
// write are strings.
func withDeathsAsText(h amqp091.Table) amqp091.Table {
	all := withoutDeaths(h)
	for k, v := range h {
		if _, original := all[k]; !original {
			all[k] = text(v)
		}
	}
	return all
}
