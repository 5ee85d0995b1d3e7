package archtest

import "slices"

// A guarantee is a section of docs/guarantees.md. It has no proofs for a kind of adapter that it does not depend on.
type guarantee struct {
	title   string
	bus     []string // tests of whole buses, or of the engines on any storage
	storage proofs
	carrier proofs
}

// proofs has a proof for each folder of storage/, or for each of transport/.
type proofs map[string]proof

// A proof is the tests that show a guarantee on one adapter, as package.Name or
// package.Name/subtest, or why it needs none.
type proof struct {
	tests []string
	never string
	// alone means that the suite's cases do not run on this adapter.
	alone bool
}

func shown(tests ...string) proof { return proof{tests: tests} }

func only(tests ...string) proof { return proof{tests: tests, alone: true} }

func exempt(reason string) proof { return proof{never: reason, alone: true} }

// storageSuites names the tests that run package storagetest on each storage.
func storageSuites() map[string][]string {
	return map[string][]string{
		"sqlite":   {"storage/sqlite.TestConformance"},
		"postgres": {"storage/postgres.TestConformance"},
		"pgxstore": {"storage/pgxstore.TestConformance"},
		"mysql":    {"storage/mysql.TestConformance"},
		"mongodb":  {"storage/mongodb.TestConformance"},
		"memstore": {"storage/memstore.TestConformance/a store each"},
	}
}

// transportSuites names the tests that run package transporttest on each transport.
func transportSuites() map[string][]string {
	return map[string][]string{
		"memqueue":  {"transport/memqueue.TestConformance"},
		"rabbitmq":  {"transport/rabbitmq.TestConformance/quorum"},
		"wmadapter": {"integration/watermill.TestAMQP"},
		"sqlqueue":  {"integration/sqlqueue.TestConformance/postgres/own pool", "integration/sqlqueue.TestConformance/mariadb/own pool"},
		"kafka":     {"integration/brokers.TestConformance/kafka"},
		"nats":      {"integration/brokers.TestConformance/nats"},
		"redis":     {"integration/brokers.TestConformance/redis"},
		"pulsar":    {"integration/brokers.TestConformance/pulsar"},
		"rocketmq":  {"integration/brokers.TestConformance/rocketmq"},
		"sqs":       {"integration/sqs.TestConformance/default"},
	}
}

// stored are the cases of the suite for storages, on each of them.
func stored(cases ...string) proofs { return onEach(storageSuites(), cases) }

// carried are the cases of the suite for transports, on each of them.
func carried(cases ...string) proofs { return onEach(transportSuites(), cases) }

func onEach(suites map[string][]string, cases []string) proofs {
	all := proofs{}
	for adapter, names := range suites {
		var tests []string
		for _, suite := range names {
			for _, c := range cases {
				tests = append(tests, suite+"/"+c)
			}
		}
		all[adapter] = shown(tests...)
	}
	return all
}

// and adds tests to the proofs of some adapters. The result of only or exempt replaces the adapter's tests.
func (p proofs) and(more proofs) proofs {
	for adapter, m := range more {
		if !m.alone {
			m.tests = slices.Concat(p[adapter].tests, m.tests)
		}
		p[adapter] = m
	}
	return p
}
