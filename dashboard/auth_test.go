package dashboard_test

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/storage/memstore"
)

func TestErrorOfAnAccountNamesOnlyItsWrongFields(t *testing.T) {
	t.Parallel()
	for want, account := range map[string]dashboard.Account{
		"Password is empty": {Name: "ops", Role: dashboard.Operator},
		"Password has fewer than 12 characters, so it could be guessed; generate a longer one": {Name: "ops", Password: "ääääääääää1", Role: dashboard.Viewer},
		"Name must not contain a colon":                  {Name: "a:b", Password: "a long secret", Role: dashboard.Viewer},
		"Name is empty; Role must be Viewer or Operator": {Password: "a long secret"},
	} {
		_, err := dashboard.New(dashboard.Config{Storage: memstore.New(memstore.Config{}), Authorizer: dashboard.BasicAuth(account)})
		if err == nil || !strings.HasSuffix(err.Error(), "account 1: "+want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
