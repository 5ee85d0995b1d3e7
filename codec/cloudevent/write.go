package cloudevent

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"
	"unicode/utf8"
)

// Encode returns the headers and the body of a message that is the event.
func (e Event) Encode(mode Mode) (headers map[string]string, body []byte, err error) {
	if err := e.Validate(); err != nil {
		return nil, nil, err
	}
	switch mode {
	case Structured:
		body, err = e.structured()
		return map[string]string{contentType: structuredJSON}, body, err
	case BinaryKafka, BinaryAMQP, BinaryNATS:
		return e.binary(mode), e.Data, nil
	}
	return nil, nil, fmt.Errorf("%q is no cloudevent.Mode", mode)
}

func (e Event) attributes() map[string]string {
	all := map[string]string{specVersion: "1.0"}
	maps.Copy(all, e.Extensions)
	for name, value := range e.fields() {
		if *value != "" {
			all[name] = *value
		}
	}
	if !e.Time.IsZero() {
		all["time"] = e.Time.UTC().Format(time.RFC3339Nano)
	}
	return all
}

func (e Event) binary(mode Mode) map[string]string {
	headers := map[string]string{}
	for name, value := range e.attributes() {
		if name == "datacontenttype" && mode != BinaryNATS {
			headers[contentType] = value
		} else {
			headers[string(mode)+name] = value
		}
	}
	return headers
}

func (e Event) structured() ([]byte, error) {
	members := map[string]any{}
	for name, value := range e.attributes() {
		members[name] = value
	}
	switch {
	case len(e.Data) == 0:
	case !isJSON(e.DataContentType):
		members["data_base64"] = e.Data
	case json.Valid(e.Data) && utf8.Valid(e.Data):
		members["data"] = json.RawMessage(e.Data)
	default:
		return nil, fmt.Errorf("the data of a CloudEvent is not JSON, but its DataContentType is %q", e.DataContentType)
	}
	return json.Marshal(members)
}

// isJSON reports whether a content type is JSON, which is the default.
func isJSON(contentType string) bool {
	media, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	media = strings.TrimSpace(media)
	return media == "" || strings.HasSuffix(media, "/json") || strings.HasSuffix(media, "+json")
}
