// Package caphealth serves the health of a bus to HTTP probes.
package caphealth

import (
	"io"
	"net/http"
	"path"

	"github.com/capbus/gocap/cap"
)

// Handler answers with status 200 or 503, according to the last element of the path,
// so it can be mounted under any prefix:
//
//   - livez fails only if the process needs a restart. It does no I/O.
//   - readyz fails while publishing would. It checks the database, not the broker.
//   - healthz fails while Health.OK is false. Use it for alerts, not for probes.
//
// Responses contain no error texts or addresses. Bus.Health has the details.
func Handler(bus *cap.Bus) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var ok bool
		switch path.Base(r.URL.Path) {
		case "livez":
			ok = bus.Alive()
		case "readyz":
			ok = bus.Ready(r.Context())
		case "healthz":
			ok = bus.Health(r.Context()).OK
		default:
			http.Error(w, "unknown probe; the path must end in /livez, /readyz or /healthz", http.StatusNotFound)
			return
		}
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		body := "ok\n"
		if !ok {
			w.WriteHeader(http.StatusServiceUnavailable)
			body = "unavailable\n"
		}
		_, _ = io.WriteString(w, body) // the client has gone
	})
}
