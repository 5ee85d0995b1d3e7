// Package demo has what the five services share and your own service has already: a database, a login and
// business rules. A route records a deposit, a handler credits it, and a second handler writes a receipt.
package demo

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"log"
	"net/http"
	"os"
	"strings"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/sqlite"
)

// Deposit is the body of a request, a row and a message.
type Deposit struct {
	ID      string `json:"id"`
	Account string `json:"account"`
	Cents   int    `json:"cents"`
}

var errRefused = errors.New("a deposit needs an id, the account checking or savings, and 1 to 1000 cents")

// Approve is the last step of a request, so that a refusal shows the rollback of the row and the message.
func Approve(d Deposit) error {
	known := d.Account == "checking" || d.Account == "savings"
	if d.ID == "" || !known || d.Cents < 1 || d.Cents > 1000 {
		return errRefused
	}
	return nil
}

// Status returns the HTTP status for an error.
func Status(err error) int {
	if errors.Is(err, errRefused) {
		return http.StatusUnprocessableEntity
	}
	if errors.Is(err, sql.ErrNoRows) || errors.Is(err, gorm.ErrRecordNotFound) {
		return http.StatusNotFound
	}
	return http.StatusInternalServerError
}

// FailFirstAttempt is the last step of a handler, to show that a retry repeats none of its effects.
func FailFirstAttempt(ctx context.Context) error {
	if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
		return errors.New("the example fails every first attempt on purpose")
	}
	return nil
}

// Open opens a SQLite file whose name ends in .db, or else a MySQL DSN. It creates the tables, and two
// accounts of 100 cents.
func Open(database string) (store *gormstore.Store, err error) {
	insert := "INSERT IGNORE"
	if strings.HasSuffix(database, ".db") {
		insert = "INSERT OR IGNORE"
		store, err = sqlite.Open(database, sqlite.Config{})
	} else {
		store, err = mysql.Open(database, mysql.Config{})
	}
	if err != nil {
		return nil, err
	}
	for _, statement := range []string{
		"CREATE TABLE IF NOT EXISTS accounts (id varchar(64) PRIMARY KEY, cents integer)",
		"CREATE TABLE IF NOT EXISTS deposits (id varchar(64) PRIMARY KEY, account varchar(64), cents integer)",
		"CREATE TABLE IF NOT EXISTS receipts (deposit varchar(64))",
		insert + " INTO accounts VALUES ('checking', 100), ('savings', 100)",
	} {
		if err := store.DB().Exec(statement).Error; err != nil {
			return nil, errors.Join(err, store.Close())
		}
	}
	return store, nil
}

// Login admits the user ops with the password in DASHBOARD_PASSWORD, or else with a random one that it prints.
func Login() dashboard.Authorizer {
	password := os.Getenv("DASHBOARD_PASSWORD")
	if password == "" {
		password = rand.Text()
		log.Printf("log in at /dashboard/ as ops with the password %s", password)
	}
	return dashboard.BasicAuth(dashboard.Account{Name: "ops", Password: password, Role: dashboard.Operator})
}
