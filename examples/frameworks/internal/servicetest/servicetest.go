// Package servicetest runs the same tests against each example, as a process that gets requests and signals.
package servicetest

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/storage"
)

// Run tests the example in the working directory. Its TestMain must call Main.
func Run(t *testing.T) {
	t.Helper()
	for _, c := range []struct {
		name, kind string
		test       func(*service)
	}{
		{"each deposit counts once", "sqlite", eachDepositCountsOnce},
		{"each deposit counts once", "mariadb", eachDepositCountsOnce},
		{"a failed commit is no success", "sqlite", failedCommitIsNoSuccess},
		{"probes and dashboard", "sqlite", probesAndDashboard},
		{"stop sends the last request's message", "mariadb", stopSendsTheLastMessage},
		{"stop waits for a slow handler", "mariadb", stopWaitsForASlowHandler},
	} {
		t.Run(c.kind+"/"+c.name, func(t *testing.T) {
			t.Parallel()
			c.test(start(t, NewDatabase(t, c.kind)))
		})
	}
}

func (s *service) deposit(status int, account, id string, cents int) {
	s.t.Helper()
	s.call(status, "/accounts/"+account+"/deposits", fmt.Sprintf(`{"id":%q,"cents":%d}`, id, cents))
}

// eachDepositCountsOnce has clients that disconnect after each answer, which cancels a commit that comes later.
func eachDepositCountsOnce(s *service) {
	const each = 15
	accounts := []string{"checking", "savings"}
	var clients sync.WaitGroup
	for _, account := range accounts {
		clients.Go(func() {
			for i := range each {
				id := account + strconv.Itoa(i)
				s.call(http.StatusOK, "/accounts/"+account, "") // it fills a cache
				s.deposit(http.StatusUnprocessableEntity, account, "refused-"+id, 5000)
				s.deposit(http.StatusCreated, account, id, 10)
			}
		})
	}
	clients.Wait()
	if s.t.Failed() {
		return
	}
	const deposits = 2 * each
	s.await("the receipts", func() bool { return s.number("SELECT count(DISTINCT deposit) FROM receipts") >= deposits })
	s.terminate()
	s.wantCleanExit()

	for _, account := range accounts {
		s.Want(100+10*each, "SELECT cents FROM accounts WHERE id = ?", account)
	}
	s.Want(deposits, "SELECT count(*) FROM deposits")
	s.Want(deposits, "SELECT count(*) FROM receipts")
	s.Want(2*deposits, "SELECT count(*) FROM cap_published")
	s.Want(deposits, "SELECT count(*) FROM cap_received WHERE name = 'deposit.made' AND retries > 0")
	s.Want(2*deposits, "SELECT count(*) FROM cap_received WHERE group_name = 'bank'") // the name is from config.yaml
	if strings.Contains(s.output.String(), "docs/frameworks.md") {
		s.t.Error("the service has logged a mistake")
	}
}

func failedCommitIsNoSuccess(s *service) {
	Must(s.t, s.DB().Exec("DROP TABLE deposits").Error)
	Must(s.t, s.DB().Exec("CREATE TABLE deposits (id text, account text REFERENCES accounts DEFERRABLE INITIALLY DEFERRED, cents integer)").Error)
	Must(s.t, s.DB().Exec("DELETE FROM accounts WHERE id = 'savings'").Error)
	s.deposit(http.StatusInternalServerError, "savings", "lost", 10)
	s.Want(0, "SELECT count(*) FROM deposits")
	s.Want(0, "SELECT count(*) FROM cap_published")
	s.deposit(http.StatusCreated, "checking", "stored", 10)
}

func probesAndDashboard(s *service) {
	s.deposit(http.StatusCreated, "checking", "d1", 10)
	s.await("the receipt", func() bool { return s.number("SELECT count(*) FROM receipts") == 1 })
	s.call(http.StatusNotFound, "/accounts/unknown", "")
	s.call(http.StatusOK, "/dashboard/apply", "action=pause&group=bank&reason=stocktaking")
	for path, want := range map[string]string{
		"/accounts/checking":               "110",
		"/health/livez":                    "ok",
		"/health/readyz":                   "ok",
		"/dashboard":                       "<html",
		"/dashboard/":                      "<html",
		"/dashboard/messages?box=received": "deposit.made",
		"/dashboard/audit":                 "stocktaking",
	} {
		if body := s.call(http.StatusOK, path, ""); !strings.Contains(body, want) {
			s.t.Errorf("%s lacks %q: %.300s", path, want, body)
		}
	}
	s.password = "wrong"
	s.call(http.StatusUnauthorized, "/dashboard/", "")
}

// block runs a statement in a transaction, then sends a deposit, and waits until a statement of the service that
// matches the pattern is running. release ends the transaction and waits for the answer to the request.
func (s *service) block(statement, pattern string) (release func()) {
	tx := s.DB().Begin()
	var request sync.WaitGroup
	release = sync.OnceFunc(func() {
		tx.Rollback()
		request.Wait()
	})
	s.t.Cleanup(release)
	Must(s.t, tx.Exec(statement).Error)
	request.Go(func() { s.deposit(http.StatusCreated, "checking", "last", 10) })
	s.await("the blocked statement", func() bool {
		return s.number("SELECT count(*) FROM information_schema.processlist WHERE db = database() AND info LIKE ?", pattern) > 0
	})
	return release
}

func stopSendsTheLastMessage(s *service) {
	release := s.block("INSERT INTO deposits VALUES ('last', 'checking', 0)", "INSERT INTO %deposits%")
	s.terminate()
	time.Sleep(time.Second) // a bus that stops together with the server would have stopped by now
	release()
	s.wantCleanExit()
	s.Want(1, "SELECT count(*) FROM cap_published WHERE name = 'deposit.made' AND status = ?", int(storage.Succeeded))
}

func stopWaitsForASlowHandler(s *service) {
	release := s.block("SELECT cents FROM accounts FOR UPDATE", "UPDATE %accounts%")
	s.terminate()
	time.Sleep(6 * time.Second) // by default, go-zero kills the process after 5.5 s
	release()
	s.wantCleanExit()
	// The first attempt has reached its last step. One that is cancelled or killed does not count.
	s.Want(1, "SELECT retries FROM cap_received WHERE name = 'deposit.made'")
}
