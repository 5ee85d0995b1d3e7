package archtest

// A guarantee is a section of docs/guarantees.md.
type guarantee struct {
	title   string
	bus     []string // tests of whole buses, or of the engines on any storage
	storage [4]proof // SQLite, PostgreSQL, MariaDB and MySQL, memory
	carrier [4]proof // memqueue, RabbitMQ, wmadapter, sqlqueue
}

// A proof is the tests that show a guarantee on one adapter, as package.Name or
// package.Name/subtest, or why it needs none.
type proof struct {
	tests []string
	never string
}

func shown(tests ...string) proof { return proof{tests: tests} }

func (p proof) and(tests ...string) proof {
	p.tests = append(p.tests[:len(p.tests):len(p.tests)], tests...)
	return p
}

// stored are the cases of the suite for storages, on each of them.
func stored(cases ...string) (all [4]proof) {
	for i, suite := range []string{
		"storage/sqlite.TestConformance/", "storage/postgres.TestConformance/", "storage/mysql.TestConformance/",
		"storage/memstore.TestConformance/a store each/",
	} {
		for _, c := range cases {
			all[i].tests = append(all[i].tests, suite+c)
		}
	}
	return all
}

// carried are the cases of the suite for transports, on each of them.
func carried(cases ...string) (all [4]proof) {
	for i, suites := range [4][]string{
		{"transport/memqueue.TestConformance/"},
		{"transport/rabbitmq.TestConformance/quorum/"},
		{"transport/wmadapter.TestConformance/"},
		{"integration/sqlqueue.TestConformance/postgres/own pool/", "integration/sqlqueue.TestConformance/mariadb/own pool/"},
	} {
		for _, suite := range suites {
			for _, c := range cases {
				all[i].tests = append(all[i].tests, suite+c)
			}
		}
	}
	return all
}

// with adds to the proofs of each adapter.
func with(all [4]proof, more ...proof) [4]proof {
	for i, m := range more {
		all[i] = all[i].and(m.tests...)
		all[i].never = m.never
	}
	return all
}
