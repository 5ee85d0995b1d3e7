// Package torture runs publishers, relays and consumers as processes of their own
// over a storage and a transport, does to them what a seed says, and lets a
// checker judge what is left in the tables and at the broker. Its test runs
// small in CI; run.sh runs it large. See docs/internals/fault-testing.md.
//
// Six processes (four on SQLite) run with a 2 s lease, each behind its own toxiproxy. They publish
// messages of every kind, and log each attempt to a file. The plan kills, freezes and replaces
// processes, breaks their connections, restarts servers, forces MongoDB elections, fills the disk and
// skews due times. On PostgreSQL and MariaDB, it also slows links, fills a process's pool with requests and keeps an old
// snapshot. MariaDB is stopped cleanly, because it runs without a binary log. On a store of gorm, one process is written
// as the README teaches, with ContextDB and JoinTx. On MariaDB, that process opens its own *gorm.DB.
//
// The checker reads the business tables, both message tables, audit triggers (on MongoDB, a change
// stream), the attempt logs and an independent consumer. It reports losses, phantoms, repeated effects,
// inversions, changed terminal states, stuck rows, miscounted attempts, early deliveries, unexplained
// failures, and processes that crash or race.
//
// TestChecker plants each violation in good data. TestBroken wraps the adapters to remove one safeguard
// at a time; GOCAP_TORTURE_BROKEN=all runs all twenty. TestPromotion kills a PostgreSQL primary under
// traffic, and promotes its synchronous standby. TestStalledReplication first holds back the standby's stream.
// TestSoak checks that resources level off under steady traffic.
package torture
