package saga

import (
	"reflect"

	"github.com/capbus/gocap/internal/message/msgtype"
	"github.com/capbus/gocap/transport"
)

// MessageTypes implements msgtype.Lister.
func (p *participant[P]) MessageTypes() []msgtype.Use {
	return commandTypes(false, p.topic, reflect.TypeFor[P](), p.result)
}

// MessageTypes implements msgtype.Lister.
func (c *coordinator[D]) MessageTypes() (uses []msgtype.Use) {
	for _, step := range c.def.Steps {
		for _, command := range []Command[D]{step.Action, step.Compensate, step.Confirm} {
			if command.sent != nil {
				uses = append(uses, commandTypes(true, command.topic, command.sent, command.received)...)
			}
		}
	}
	if topic := c.def.FinishedTopic; topic != "" {
		uses = append(uses, msgtype.Use{Sends: true, Topic: topic, Type: reflect.TypeFor[State[D]](), Codec: transport.JSON})
	}
	return uses
}

// commandTypes describes one side of a command. result may be nil.
func commandTypes(sends bool, topic string, payload, result reflect.Type) []msgtype.Use {
	uses := []msgtype.Use{{Sends: sends, Topic: topic, Type: payload, Codec: transport.JSON, Envelope: msgtype.SagaCommand}}
	if result != nil {
		uses = append(uses, msgtype.Use{Sends: !sends, Topic: topic, Type: result, Codec: transport.JSON, Envelope: msgtype.SagaResult})
	}
	return uses
}
