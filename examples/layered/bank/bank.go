// Package bank has the use case and the repositories of the layered example. It does not import gocap.
package bank

import (
	"context"
	"database/sql"
	"errors"

	"gorm.io/gorm"
)

// ErrRefused means that a transfer can never succeed as it is.
var ErrRefused = errors.New("the account is unknown, or the amount is not positive")

// Account is a row of the table accounts.
type Account struct {
	ID    string
	Cents int64
}

// Transfer is a request, an event, and a row of the table transfers.
type Transfer struct {
	Payer, Payee string
	Cents        int64
}

// Accounts is a repository on gorm.
type Accounts struct{ db *gorm.DB }

// NewAccounts returns the repository.
func NewAccounts(db *gorm.DB) *Accounts { return &Accounts{db} }

// Add changes a balance.
func (a *Accounts) Add(ctx context.Context, id string, cents int64) error {
	result := a.db.WithContext(ctx).Model(&Account{}).Where("id = ?", id).Update("cents", gorm.Expr("cents + ?", cents))
	if result.Error == nil && result.RowsAffected == 0 {
		return ErrRefused
	}
	return result.Error
}

// All returns the accounts by their id.
func (a *Accounts) All(ctx context.Context) (accounts []Account, err error) {
	err = a.db.WithContext(ctx).Order("id").Find(&accounts).Error
	return accounts, err
}

// Journal is a repository on database/sql.
type Journal struct{ db *sql.DB }

// NewJournal returns the repository.
func NewJournal(db *sql.DB) *Journal { return &Journal{db} }

// Record stores a transfer.
func (j *Journal) Record(ctx context.Context, t Transfer) error {
	_, err := j.db.ExecContext(ctx, "INSERT INTO transfers (payer, payee, cents) VALUES (?, ?, ?)", t.Payer, t.Payee, t.Cents)
	return err
}

// Announce tells other services of a transfer.
type Announce func(context.Context, Transfer) error

// Transfers is the use case. Its caller provides the transaction, in the context.
type Transfers struct {
	accounts *Accounts
	journal  *Journal
	announce Announce
}

// NewTransfers returns the use case.
func NewTransfers(accounts *Accounts, journal *Journal, announce Announce) *Transfers {
	return &Transfers{accounts, journal, announce}
}

// Make moves money between two accounts.
func (u *Transfers) Make(ctx context.Context, t Transfer) error {
	if t.Cents <= 0 {
		return ErrRefused
	}
	if err := u.accounts.Add(ctx, t.Payer, -t.Cents); err != nil {
		return err
	}
	if err := u.accounts.Add(ctx, t.Payee, t.Cents); err != nil {
		return err
	}
	if err := u.journal.Record(ctx, t); err != nil {
		return err
	}
	return u.announce(ctx, t)
}
