package rabbitmq

import (
	"errors"
	"fmt"
	"slices"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// part is one queue of a group, with its topics. Only Config.WatermillQueues gives a group several.
type part struct {
	*Transport // its queueName is that of the part

	src transport.Source
}

// split divides a source and its window among its queues.
func (t *Transport) split(src transport.Source) (parts []part) {
	if !t.cfg.WatermillQueues || t.cfg.Queues[src.Group] != "" || len(src.Topics) == 0 {
		return []part{{t, src}}
	}
	for _, topic := range src.Topics {
		queue := t.cfg.AMQP.Queue.GenerateName(topic)
		if from := t.cfg.binding(topic); from.Exchange == "" {
			queue = from.Key
		}
		i := slices.IndexFunc(parts, func(p part) bool { return p.cfg.Queues[src.Group] == queue })
		if i < 0 {
			p := part{new(*t), src}
			p.cfg.Queues = map[string]string{src.Group: queue}
			p.src.Topics = nil
			i = len(parts)
			parts = append(parts, p)
		}
		parts[i].src.Topics = append(parts[i].src.Topics, topic)
	}
	for i := range parts {
		parts[i].src.Window = max(1, src.Window/len(parts))
	}
	return parts
}

// checkedParts is split for a source that is about to be declared.
func (t *Transport) checkedParts(src transport.Source) ([]part, error) {
	if err := broker.CheckListed("Queues", t.cfg.Queues, src.Group); err != nil {
		return nil, fmt.Errorf("rabbitmq: %w", err)
	}
	if t.cfg.WatermillQueues && src.Retry != nil {
		return nil, errors.New("rabbitmq: Config.WatermillQueues excludes broker retry")
	}
	parts := t.split(src)
	for _, p := range parts {
		if err := p.checkSource(p.src); err != nil {
			return nil, err
		}
	}
	t.noteWatermillQueues(src)
	t.noteOrderRisks(src, parts)
	return parts, nil
}
