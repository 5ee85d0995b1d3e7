package wire

import "strings"

// These are as in package transport, which this one may not import.
const (
	headerID       = "cap-msg-id"
	headerSentTime = "cap-senttime"
)

// HeaderArrivedOn marks a received message whose headers were written for another topic. A mirror may have
// moved it, or another service may have copied the headers to a message of its own. The value is the id, a
// space and the topic of arrival. The id keeps it from applying to a message that a handler publishes with it.
const HeaderArrivedOn = "cap-arrived-on"

// MarkArrival sets HeaderArrivedOn, unless the message is foreign anyway.
func MarkArrival(headers map[string]string, topic string) {
	if headers[headerSentTime] != "" {
		headers[HeaderArrivedOn] = headers[headerID] + " " + topic
	}
}

// ArrivedOn returns the topic that MarkArrival has recorded, or "".
func ArrivedOn(headers map[string]string) string {
	if value := headers[HeaderArrivedOn]; value != "" {
		if topic, own := strings.CutPrefix(value, headers[headerID]+" "); own {
			return topic
		}
	}
	return ""
}
