package mysqlsql

import (
	"github.com/capbus/gocap/internal/sqltx/database/durable"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/risk"
)

var _ dialect.Flusher = (*mysql)(nil)

// Flush is needed because InnoDB shows a commit before it flushes its redo log. That log is written in order,
// so the commit of any later change will do. A synchronous binary log is flushed earlier, but a filter or
// the publisher's session can leave a commit out of it, which the store cannot see.
func (d *mysql) Flush(member int64) (dialect.Query, bool) {
	if d.allowLoss {
		return dialect.Query{}, false
	}
	return dialect.SQL("UPDATE "+d.Tables().Instances+" SET beat_at = beat_at + 1 WHERE number = ?", member), true
}

func (d *mysql) CheckDurability() error { return durable.CheckInnoDB(d.server.Load().variables) }

func (d *mysql) durabilityRisks(s *mysqlServer) (risks []storage.Risk) {
	for _, name := range durable.LazyInnoDB(s.variables) {
		risks = append(risks, risk.LosesCommits("InnoDB", "because "+name+" is not 1; set it to 1"))
	}
	if d.allowLoss {
		risks = append(risks, risk.LosesCommits("InnoDB", "after their messages were sent, because AllowLoss is set"))
	}
	return risks
}
