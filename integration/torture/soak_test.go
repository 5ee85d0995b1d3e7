package torture

import (
	"encoding/json"
	"maps"
	"slices"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

const (
	soakSampleInterval = 15 * time.Second
	samplesPerRollout  = 8
	// A shorter run is still warming up in its second quarter, so its growth is not judged.
	shortestJudgedSoak = 30 * time.Minute
)

// TestSoak runs steady traffic, under which resources and latency must level off. The first
// instance is measured and never replaced, because a restart would hide a leak.
func TestSoak(t *testing.T) { //nolint:paralleltest // it starts two servers and three processes
	testenv.Full(t)
	length := time.Duration(fromEnv(t, "GOCAP_SOAK_MINUTES", 1)) * time.Minute
	var instances [3]*harness.Child
	// The transactions of other tests on a shared server would delay vacuum.
	dsn := testenv.StartPostgres(t).DSN
	settings, err := json.Marshal(soakSettings{
		DSN: dsn, Broker: testenv.StartRabbitMQ(t).DSN, Version: "soak",
		Interval: time.Duration(len(instances)) * time.Second / time.Duration(fromEnv(t, "GOCAP_SOAK_RATE", 5)),
	})
	must(t, err)
	db := harness.OpenStore(t, "postgres", dsn, 1).DB()
	must(t, db.Exec("CREATE TABLE balances (account integer PRIMARY KEY, amount integer NOT NULL)").Error)
	must(t, db.Exec("INSERT INTO balances SELECT generate_series(0, ?::integer - 1), 0", soakAccounts).Error)
	replace := func(i int) {
		old := instances[i]
		instances[i] = harness.StartChild(t, "soak", soakEnv+"="+string(settings))
		instances[i].Expect("started")
		if old != nil {
			must(t, old.Wait())
		}
	}
	for i := range instances {
		replace(i)
	}

	series := map[string][]float64{}
	tick := time.NewTicker(soakSampleInterval)
	defer tick.Stop()
	rollouts := 0
	for n := 1; n <= int(length/soakSampleInterval); n++ {
		<-tick.C
		removeClockMargins(t, db)
		sample := takeSoakSample(t, db, instances[0])
		t.Logf("%s %v", time.Duration(n)*soakSampleInterval, sample)
		for name, value := range sample {
			series[name] = append(series[name], value)
		}
		if n%samplesPerRollout == 1 {
			replace(1)
			replace(2)
			rollouts++
		}
	}

	for _, name := range slices.Sorted(maps.Keys(series)) {
		medians := trendOf(series[name])
		t.Logf("median by quarter: %-32s %8.0f", name, medians)
		if length >= shortestJudgedSoak && medians.grows(name) {
			t.Errorf("%s does not level off", name)
		}
	}
	finishSoak(t, db, instances[:])
	t.Logf("total: %d messages, %d rollouts", harness.Int(t, db, "SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 'cap_published'"), rollouts)
}

// removeClockMargins lets saga markers and attempt histories expire with the retention. They
// are kept for another day and another hour, so the run would end before their cleanup begins.
func removeClockMargins(t *testing.T, db *gorm.DB) {
	t.Helper()
	must(t, db.Exec(`UPDATE cap_sagas SET expires_at = expires_at - interval '1 day'
		WHERE expires_at - now() BETWEEN interval '23 hours' AND interval '25 hours'`).Error)
	must(t, db.Exec(`UPDATE cap_bus_metadata SET expires_at = expires_at - interval '1 hour'
		WHERE kind = 'attempts' AND expires_at - now() BETWEEN interval '50 minutes' AND interval '70 minutes'`).Error)
}

func takeSoakSample(t *testing.T, db *gorm.DB, instance *harness.Child) (sample soakSample) {
	t.Helper()
	instance.Signal(sampleSignal)
	must(t, json.Unmarshal([]byte(instance.Line()), &sample))
	sample["db_connections"] = float64(harness.Int(t, db, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'"))
	var relations []struct {
		Name string
		Size int64
	}
	must(t, db.Raw(`SELECT relname AS name, pg_table_size(oid) AS size FROM pg_class WHERE relkind IN ('r', 'i') AND relname LIKE 'cap%'`).Scan(&relations).Error)
	for _, r := range relations {
		sample[r.Name+"_kB"] = float64(r.Size >> 10)
	}
	return sample
}

// finishSoak ends the traffic, and checks that every effect has happened once.
func finishSoak(t *testing.T, db *gorm.DB, instances []*harness.Child) {
	t.Helper()
	for _, instance := range instances {
		instance.Signal(quietSignal)
		instance.Expect("quiet")
	}
	testwait.Eventually(t, "all messages and sagas are finished, and every balance is zero", func() bool {
		return harness.Int(t, db, harness.PendingRowsSQL+` + (SELECT count(*) FROM balances WHERE amount <> 0)
			+ (SELECT count(*) FROM cap_sagas WHERE name = 'checkout' AND expires_at IS NULL)`) == 0
	})
	for _, instance := range instances {
		must(t, instance.Wait())
	}
}
