package wire

import (
	"strings"

	"github.com/capbus/gocap/transport"
)

// HeaderArrivedOn marks a received message whose headers were written for another topic. A mirror may have
// moved it, or another service may have copied the headers to a message of its own. The value is the id, a
// space and the topic of arrival. The id keeps it from applying to a message that a handler publishes with it.
const HeaderArrivedOn = "cap-arrived-on"

// MarkArrival sets HeaderArrivedOn, unless the message is foreign anyway.
func MarkArrival(headers map[string]string, topic string) {
	if headers[transport.HeaderSentTime] != "" {
		headers[HeaderArrivedOn] = headers[transport.HeaderID] + " " + topic
	}
}

// ArrivedOn returns the topic that MarkArrival has recorded, or "".
func ArrivedOn(headers map[string]string) string {
	if value := headers[HeaderArrivedOn]; value != "" {
		if topic, own := strings.CutPrefix(value, headers[transport.HeaderID]+" "); own {
			return topic
		}
	}
	return ""
}
