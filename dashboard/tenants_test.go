package dashboard_test

import (
	"net/http"
	"testing"

	"github.com/capbus/gocap/cap"
)

func TestTenants(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		for _, tenant := range []string{"acme", "acme", "acme2"} {
			s.publish(order{Error: "declined"}, cap.WithHeader("org", tenant))
		}
		s.get("tenants", "report no tenant header")
		s.wantStatus(s.do("ops", http.MethodGet, "messages?tenant=acme"), http.StatusBadRequest, "a tenant without a header")
		s.get("tenants?tenant_header=org&state=failed", ">acme</a>", "<td>2</td>", "tenant=acme2&amp;tenant_header=org")
		s.fixed.Store(true)
		s.open(http.MethodPost, "apply?action=retry&tenant=acme&tenant_header=org&most=all")
		s.wantRuns(2, 3)
	})
}
