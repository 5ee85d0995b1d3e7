package dashboard_test

import (
	"encoding/base64"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
)

func TestEditingNeedsTheSettingTheRoleAndTheCurrentBody(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{ID: 1, Error: "declined"})
		l, err := s.op.List(s.Context(), operator.Filter{Box: operator.Received, Group: "billing"}, operator.Page{Content: true})
		must(s.T, err)
		m := l.Messages[0]
		page, editor := "message?box=received&id="+m.ID, "edit?id="+m.ID+"&digest="+m.BodyDigest()
		apply := func(body string) string {
			return "apply?action=edit&id=" + m.ID + "&digest=" + m.BodyDigest() + "&body=" + base64.RawURLEncoding.EncodeToString([]byte(body))
		}
		forbidden := func(user, why string) {
			s.wantStatus(s.do(user, http.MethodGet, editor), http.StatusForbidden, why)
			s.wantStatus(s.do(user, http.MethodPost, apply("{}")), http.StatusForbidden, why)
			if strings.Contains(s.do(user, http.MethodGet, page).Body.String(), "Edit and retry") {
				s.Errorf("%s: editing is offered", why)
			}
		}
		forbidden("ops", "by default")
		s.configure(dashboard.Config{Bus: s.bus, AllowEdit: true, HideBody: func(dashboard.User, *operator.Message) bool { return true }})
		forbidden("ops", "a hidden body")
		s.configure(dashboard.Config{Bus: s.bus, AllowEdit: true})
		forbidden("guest", "a viewer")
		s.wantStatus(s.do("ops", http.MethodPost, apply("{}"), "Sec-Fetch-Site", "cross-site"), http.StatusForbidden, "another origin")
		s.wantStatus(s.do("ops", http.MethodPost, apply("{")), http.StatusBadRequest, "invalid JSON")

		const edited = `{"ID":2,"Error":"declined"}`
		s.open(http.MethodPost, editor+"&text="+url.QueryEscape(edited), "<del>1</del><ins>2</ins>")
		s.open(http.MethodPost, apply(edited), "An operator has edited")
		s.get("audit", "ops (dashboard)", m.BodyDigest())
		s.wantStatus(s.do("ops", http.MethodPost, editor+"&text={}"), http.StatusConflict, "after another edit")
		if w := s.do("ops", http.MethodPost, apply("{}")); w.Code != http.StatusConflict || !strings.Contains(w.Body.String(), "somebody has edited the message") {
			s.Errorf("a confirmed edit after another one gives %d: %s", w.Code, w.Body)
		}
		s.wantRuns(0, 1)
	})
}
