package dashboard

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"
)

// Role determines what a user may do.
type Role int

// The roles.
const (
	Denied   Role = iota // no access
	Viewer               // reads every page
	Operator             // also changes messages, sagas and schedules, and pauses groups
)

// User is the sender of a request.
type User struct {
	Name string // recorded in the audit log
	Role Role
}

// Authorizer identifies the sender of a request. The zero User refuses it.
type Authorizer interface {
	Authorize(r *http.Request) User
}

// AuthorizerFunc is an Authorizer, for example one that reads the application's session.
// To redirect to a login page, wrap the Dashboard in the application's middleware.
type AuthorizerFunc func(r *http.Request) User

// Authorize calls f.
func (f AuthorizerFunc) Authorize(r *http.Request) User { return f(r) }

// minPassword is the only defence against guessing, because BasicAuth does not limit login attempts.
const minPassword = 12

// Account is a login of BasicAuth. All its fields are required, and Password needs at least 12 characters.
type Account struct {
	Name, Password string
	Role           Role
}

// BasicAuth returns an Authorizer for HTTP basic authentication. Browsers send the
// password with every request, so use it over TLS or on loopback.
func BasicAuth(accounts ...Account) Authorizer { return basicAuth(slices.Clone(accounts)) }

type basicAuth []Account

func (accounts basicAuth) Authorize(r *http.Request) (user User) {
	name, password, _ := r.BasicAuth()
	given := sha256.Sum256([]byte(name + ":" + password))
	for _, a := range accounts {
		want := sha256.Sum256([]byte(a.Name + ":" + a.Password))
		if subtle.ConstantTimeCompare(given[:], want[:]) == 1 && a.Password != "" {
			user = User{Name: a.Name, Role: a.Role}
		}
	}
	return user
}

func validateAuthorizer(a Authorizer) error {
	if f, isFunc := a.(AuthorizerFunc); a == nil || isFunc && f == nil {
		return errors.New("Config.Authorizer is required; use dashboard.BasicAuth or dashboard.AuthorizerFunc")
	}
	accounts, isBasic := a.(basicAuth)
	if isBasic && len(accounts) == 0 {
		return errors.New("BasicAuth needs at least one account")
	}
	for i, a := range accounts {
		if problems := a.problems(); len(problems) > 0 {
			return fmt.Errorf("BasicAuth: account %d: %s", i+1, strings.Join(problems, "; "))
		}
	}
	return nil
}

func (a Account) problems() (problems []string) {
	if a.Name == "" {
		problems = append(problems, "Name is empty")
	}
	if strings.Contains(a.Name, ":") {
		problems = append(problems, "Name must not contain a colon")
	}
	if a.Password == "" {
		problems = append(problems, "Password is empty")
	} else if utf8.RuneCountInString(a.Password) < minPassword {
		problems = append(problems, fmt.Sprintf("Password has fewer than %d characters, so it could be guessed; generate a longer one", minPassword))
	}
	if a.Role != Viewer && a.Role != Operator {
		problems = append(problems, "Role must be Viewer or Operator")
	}
	return problems
}

// authorize replies to a refused request itself.
func (d *Dashboard) authorize(w http.ResponseWriter, r *http.Request) (User, bool) {
	user := d.cfg.Authorizer.Authorize(r)
	if user.Role == Viewer || user.Role == Operator {
		return user, true
	}
	status := http.StatusForbidden
	if _, isBasic := d.cfg.Authorizer.(basicAuth); isBasic {
		w.Header().Set("WWW-Authenticate", `Basic realm="gocap", charset="UTF-8"`)
		status = http.StatusUnauthorized
	}
	http.Error(w, http.StatusText(status), status)
	return User{}, false
}
