package gormstore

import "github.com/capbus/gocap/internal/sqltx/tx/ctxpool"

// risks returns the unsafe settings of the pool, without opening it.
func (p *followingPool) risks() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return ctxpool.Risks(p.db)
}
