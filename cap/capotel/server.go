package capotel

import (
	"net/url"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel/attribute"
)

// serverAttributes returns server.address and server.port for the first host of a
// Traits.Destination that begins with a URL or with host:port. With an @ anywhere, what looks
// like a host may be a user and a password.
func serverAttributes(destination string) []attribute.KeyValue {
	first, _, _ := strings.Cut(destination, " ")
	_, rest, isURL := strings.Cut(first, "://")
	if isURL {
		first = rest
	}
	first, _, _ = strings.Cut(first, ",")
	u, err := url.Parse("//" + first)
	if err != nil || u.Hostname() == "" || strings.Contains(destination, "@") {
		return nil
	}
	attrs := []attribute.KeyValue{serverAddressKey.String(validText(u.Hostname()))}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); err == nil {
		return append(attrs, serverPortKey.Int(int(port)))
	}
	if !isURL {
		return nil
	}
	return attrs
}
