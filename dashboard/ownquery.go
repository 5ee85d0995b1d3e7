package dashboard

import (
	"net/http"
	"strings"
)

// withOwnQuery returns a copy of r whose query stays valid after the response. A bulk change keeps its filter
// for longer, and the adaptors of Fiber and fasthttp reuse the query's memory for the next request.
func withOwnQuery(r *http.Request) *http.Request {
	r = r.Clone(r.Context())
	r.URL.RawQuery = strings.Clone(r.URL.RawQuery)
	return r
}
