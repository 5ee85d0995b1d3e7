// Package cache is a repository with a cache. It stays right on a pool that follows the context, where its
// writes become visible, or are rolled back, after it has returned.
package cache

import (
	"context"
	"sync"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
)

// Account is a row of the table accounts.
type Account struct {
	ID    int
	Cents int64
}

// Accounts is the repository. Its cache is in memory, so only one process may write the table.
type Accounts struct {
	db *gorm.DB

	mu        sync.Mutex
	cached    map[int]Account
	evictions uint64
}

// NewAccounts takes the result of the store's ContextDB.
func NewAccounts(db *gorm.DB) *Accounts { return &Accounts{db: db, cached: map[int]Account{}} }

// Get returns an account.
func (r *Accounts) Get(ctx context.Context, id int) (Account, error) {
	if cap.InTransaction(ctx) { // it must see its own writes, and must not show them to others
		return r.load(ctx, id)
	}
	r.mu.Lock()
	account, found := r.cached[id]
	evictions := r.evictions
	r.mu.Unlock()
	if found {
		return account, nil
	}
	account, err := r.load(ctx, id)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil && r.evictions == evictions { // otherwise a commit may have come after the read
		r.cached[id] = account
	}
	return account, err
}

// Save stores an account, and evicts it once other readers can see the change.
func (r *Accounts) Save(ctx context.Context, account Account) error {
	if err := r.db.WithContext(ctx).Save(&account).Error; err != nil {
		return err
	}
	return cap.AfterCommit(ctx, func(context.Context) { r.evict(account.ID) })
}

func (r *Accounts) load(ctx context.Context, id int) (account Account, err error) {
	err = r.db.WithContext(ctx).Take(&account, id).Error
	return account, err
}

func (r *Accounts) evict(id int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.cached, id)
	r.evictions++
}
