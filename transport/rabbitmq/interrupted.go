package rabbitmq

import (
	"context"
	"fmt"
	"strconv"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/message/ids"
)

// A stop, a lost connection and the consumer timeout also count towards a delivery limit, and
// leave no chance to publish a copy. So a delivery that was interrupted repeatedly is replaced
// when it arrives. Where that is impossible it is reported, because the broker drops in silence.

const (
	// manyInterruptions is more than the one that a rollout causes.
	manyInterruptions = 2
	// riskVisible is how long Audit reports an interrupted delivery.
	riskVisible = time.Hour
)

// returns is how often a quorum queue has taken a delivery back. RabbitMQ 4.3 leaves nacks, consumer
// timeouts and lost nodes out of the delivery count, and has a second header that includes them.
func returns(d amqp091.Delivery) int {
	if n, err := strconv.Atoi(text(d.Headers[headerAcquired])); err == nil && d.Redelivered {
		return n
	}
	return interruptions(d)
}

// interruptions is how many returns of a delivery count towards a delivery limit.
func interruptions(d amqp091.Delivery) int {
	if !d.Redelivered { // a sender may have passed on the header
		return 0
	}
	n, _ := strconv.Atoi(text(d.Headers[headerDeliveries]))
	return n
}

// risk is a delivery that a delivery limit could drop.
type risk struct {
	id    string
	count int
	seen  time.Time
}

// reportInterrupted records a delivery that keeps its count. A whole window is interrupted at
// once, so it stands for the others of the next minute that have no higher count.
func (r *receiver) reportInterrupted(ctx context.Context, id string, count int) {
	value, _ := r.t.shared.risks.Load(r.queue)
	if last, _ := value.(risk); count <= last.count && time.Since(last.seen) < time.Minute {
		return
	}
	id = ids.Short(id)
	r.t.shared.risks.Store(r.queue, risk{id, count, time.Now()})
	r.t.cfg.Logger.WarnContext(ctx, "a delivery was interrupted repeatedly; if the queue has a delivery-limit, RabbitMQ drops messages above it",
		"group", r.src.Group, "queue", r.queue, "msg_id", id, "interruptions", count)
}

// checkReturnOrder reports a message that a quorum queue has moved. The queue puts returned messages behind
// those that were returned earlier and still wait. In the order of sending, no message has been delivered
// more often than the one before it.
func (r *receiver) checkReturnOrder(ctx context.Context, d amqp091.Delivery, id string) {
	if r.hasNoPlace(d) {
		return
	}
	moved, sorted := r.missedSorting(d)
	if !sorted {
		moved = returns(d) > r.lastReturns
		r.lastReturns = returns(d)
	}
	if moved {
		r.t.cfg.Logger.WarnContext(ctx, "a quorum queue has redelivered messages behind later ones; check the data that they change",
			"group", r.src.Group, "queue", r.queue, "msg_id", ids.Short(id))
		r.t.shared.orderRisks.Store(fmt.Sprintf("queue %s has redelivered messages of ordered group %s behind later ones; "+
			"the log names the first, so check the data that they change", r.queue, r.src.Group), nil)
	}
}

// interruptedRisks names the queues in which a delivery limit could have
// dropped a message during the last hour. AMQP can read neither the limit nor its effect.
func (t *Transport) interruptedRisks() (risks []string) {
	for queue, value := range t.shared.risks.Range {
		if r := value.(risk); time.Since(r.seen) < riskVisible {
			risks = append(risks, fmt.Sprintf("the delivery of message %s from queue %s was interrupted %d times; "+
				"RabbitMQ drops messages above a delivery-limit, so make sure that no policy sets one", r.id, queue, r.count))
		}
	}
	return risks
}
