package archtest

import (
	"slices"
	"strings"
)

// A row says what one package may import beside the standard library and
// itself. What it may import holds for its test files too.
type row struct {
	pkg      string    // folder below the module root; "." is the root, "x/*" all below x without a row of their own
	ours     []string  // packages, or rows whose packages it may import; "*" is any
	mods     []string  // modules of others; "*" is any
	testOurs []string  // more rows for its test files
	testMods []string  // more modules for its test files
	files    []fileRow // modules that some of its files alone may import
}

// A fileRow allows modules to the files with such names only.
type fileRow struct {
	names []string // as for path.Match
	mods  []string
}

// module is the path of this module.
const module = "github.com/capbus/gocap"

// Modules of others, by the name they have in the table.
const (
	modCron   = "github.com/netresearch/go-cron"
	modFx     = "go.uber.org/fx"
	modGoleak = "go.uber.org/goleak"
	modGorm   = "gorm.io/gorm"
	modOtel   = "go.opentelemetry.io/otel"
	modSQLite = "github.com/libtnb/sqlite"
	modModern = "modernc.org/sqlite"
	modText   = "golang.org/x/text"
	modWM     = "github.com/ThreeDotsLabs/watermill"
)

// testkit is what the tests of every package may import. A user's `go mod tidy` downloads what those tests
// need, which is only goleak. That is small, and comes along with fx's tests anyway.
const testkit = "internal/testkit/"

const (
	leaktest  = testkit + "leaktest"
	drivers   = "internal/sqltx/driver/*"
	tenantkey = "idempotency/internal/tenantkey"
	lasterror = "internal/message/lasterror"
	nativetx  = "internal/sqltx/tx/nativetx"
	gormgiven = "internal/sqltx/tx/gormgiven"
	loan      = "internal/sqltx/tx/loan"
)

// table is the dependency rule. A package belongs to the most exact row, so naming a group
// does not allow those of its packages that have a row of their own.
func table() []row {
	return append(groupRows(), []row{
		// Contracts. They do not know each other, nor anything else but the helpers of
		// the default codec and the codec of error texts.
		{pkg: "transport", ours: []string{"internal/message/jsonbody", "internal/util/optional"}},
		{pkg: "storage", ours: []string{lasterror, "internal/util/optional"}},
		{pkg: "storage/internal/tenantpoll", ours: []string{"storage"}},
		{pkg: "storage/internal/takeover", ours: []string{"storage"}},
		{pkg: "storage/internal/control", ours: []string{"storage", lasterror}},
		{pkg: "storage/internal/rowfilter", ours: helpers("storage")},
		{pkg: "storage/internal/givenid", ours: helpers("storage")},
		{pkg: "storage/internal/txend", ours: []string{"storage"}},
		{pkg: "storage/internal/risk", ours: []string{"storage"}},
		{pkg: "storage/internal/opener", ours: []string{"internal/bridge/hidden"}},
		{pkg: "storage/internal/perpool"},

		// These differ from their groups, mostly by linking a module of others.
		{pkg: "internal/sqltx"},
		{pkg: "internal/message/contract", ours: downFrom("message", "transport"), testOurs: []string{"codec/*"}},
		{pkg: nativetx, ours: downFrom("sqltx"), mods: []string{modGorm}},
		{pkg: gormgiven, ours: downFrom("sqltx"), mods: []string{modGorm}},
		{pkg: loan, ours: downFrom("sqltx"), mods: []string{modGorm}},
		{pkg: "internal/schedule/calendar", mods: []string{modCron}},
		{pkg: testkit + "*", ours: helpers("storage"), testOurs: []string{"storage/memstore"}},
		{pkg: leaktest, mods: []string{modGoleak}},
		{pkg: testkit + "cmd/*", ours: helpers(), mods: []string{"*"}},
		{pkg: testkit + "simulation", testOurs: helpers(
			"cap", "cap/capshard", "subscribe", "saga", "operator", "idempotency", "idempotency/memtracker", "codec/encryption",
			"storage", "storage/memstore", "transport", "transport/memqueue", "internal/metadata/reservation",
		)},

		// Engines. They do not know each other. Their tests run on the memory
		// adapters, which import no module of others.
		engine("subscribe", "consumer"),
		engine("processor", "engine"),
		{pkg: inboxRig, ours: downFrom("consumer", "subscribe", "processor", "storage", "transport", "storage/memstore", "transport/memqueue")},
		{pkg: "subscribe/internal/bustest", testOurs: []string{"cap", "cap/captest", "subscribe", "storage", "transport", "storage/memstore", "transport/memqueue"}},

		{pkg: "cap/internal/bustest", testOurs: []string{"*"}},
		{pkg: "cap/internal/enginetest", testOurs: library(".", "cap", "cap/internal/testrig", "operator", "storage/memstore", "transport/memqueue")},
		{pkg: "cap/internal/testrig", ours: []string{".", "cap", "operator", "subscribe", "storage", "transport", "storage/memstore", "transport/memqueue"}},

		// What people do to messages, on the storage alone.
		{pkg: "operator", ours: helpers("storage", "transport", "internal/metadata", "internal/schedule", "operator/internal/*", "internal/metadata/groupdef", "internal/metadata/overdue", "internal/metadata/reservation", "internal/metadata/sagamarker", "internal/metadata/sagastore", "saga/sagastate"), testOurs: []string{"storage/memstore"}},
		{pkg: "operator/internal/*", ours: downFrom("message"), mods: []string{modText}},
		{pkg: "operator/internal/bustest", testOurs: []string{"cap", "cap/captest", "operator", "subscribe", "transport", "storage/memstore", "transport/memqueue"}},

		// Options, and the facade.
		{pkg: ".", ours: library(), files: []fileRow{{names: []string{"loadfile.go"}, mods: []string{modText}}}},
		{
			// Its tests with a database stand in integration/: a test import of a
			// driver is downloaded by every user's go mod tidy (348 MB instead of
			// 19 MB, measured with SQLite).
			pkg:      "cap",
			ours:     library(".", "operator", "internal/schedule/calendar", "internal/monitor"),
			testOurs: []string{"storage/memstore", "transport/memqueue", "cap/internal/testrig"},
			files:    []fileRow{{names: []string{"fx.go", "fx_adapter.go", "*fx*_test.go"}, mods: []string{modFx}}},
		},
		{
			pkg:  "cap/captest",
			ours: library("internal/message/contract", "internal/engine/unroutable", ".", "cap", "operator", "storage/memstore", "transport/memqueue"),
		},

		{
			pkg:      "dashboard",
			ours:     helpers(".", "cap", "operator", "storage", "saga/sagastate"),
			testOurs: []string{"transport", "subscribe", "storage/memstore", "transport/memqueue", "internal/metadata/sagastore"},
			files:    []fileRow{{names: []string{"fx.go", "fx_test.go"}, mods: []string{modFx}}},
		},

		{pkg: "saga/sagastate"},
		{
			pkg:      "saga",
			ours:     library("cap", "operator", "saga/sagastate"),
			testOurs: []string{"cap/captest", "storage/memstore", "transport/memqueue"},
		},

		// Effects past the inbox. The trackers know their client library alone, and
		// the tests of those on databases stand in integration/tracking/.
		{
			pkg:      "idempotency",
			ours:     helpers("subscribe", "transport", tenantkey),
			testOurs: []string{"idempotency/memtracker", "cap", "cap/captest", "operator", ".", "storage", "storage/memstore", "transport/memqueue"},
			files:    []fileRow{{names: []string{"*fx*_test.go"}, mods: []string{modFx}}},
		},

		{pkg: tenantkey, ours: helpers()},

		{
			pkg:      "cap/capwm",
			ours:     library(".", "cap"),
			mods:     []string{modWM},
			testOurs: []string{"operator", "storage/memstore", "transport/memqueue"},
		},

		// Their tests are in integration/telemetry, which keeps the SDK out of this module.
		{pkg: "cap/capotel", ours: library(".", "cap", "operator"), mods: []string{modOtel, modOtel + "/metric", modOtel + "/trace"}},
		{pkg: "cap/caphealth", ours: []string{"cap"}},
		{
			pkg:      "cap/capshard",
			ours:     library(".", "cap", "operator"),
			testOurs: []string{"saga", "storage/memstore", "transport/memqueue"},
			files:    []fileRow{{names: []string{"fx.go", "fx_test.go"}, mods: []string{modFx}}},
		},

		{pkg: "codec/cloudevent", ours: []string{"transport", "internal/message/jsonbody"}},
		{pkg: "codec/encryption", ours: helpers("transport")},
		// Codecs with a library of their own. No other package links them.
		{pkg: "codec/*", ours: helpers("transport", "codec/*"), mods: []string{"*"}},

		// Conformance suites.
		{pkg: "transport/transporttest", ours: helpers("transport")},
		{pkg: "storage/storagetest", ours: helpers("storage"), testOurs: []string{"storage/memstore"}},
		{pkg: "idempotency/trackertest", ours: helpers("idempotency"), testOurs: []string{"idempotency/memtracker"}},

		// Adapters know their own kind and any client library. Those in memory have
		// none, and gormstore has no driver.
		adapter("transport/*", "transport/transporttest", "*"),
		adapter("storage/*", "storage/storagetest", "*").withTests("cap", "cap/captest", "subscribe", "transport/memqueue"), // for examples with a bus
		adapter("idempotency/*", "idempotency/trackertest", "*"),
		adapter("transport/memqueue", "transport/transporttest"),
		{pkg: "transport/cutover", ours: helpers("transport", "transport/*"), testOurs: []string{"transport/transporttest", "transport/memqueue"}},
		adapter("storage/memstore", "storage/storagetest"),
		adapter("idempotency/memtracker", "idempotency/trackertest"),
		adapter("storage/gormstore/*", "storage/storagetest", modGorm),
		{pkg: "storage/internal/gormctx", ours: helpers(gormgiven), mods: []string{modGorm}},
		{pkg: "storage/internal/gormlog", ours: []string{"storage/internal/gormctx"}, mods: []string{modGorm}},

		// Programs. Nothing imports them.
		{pkg: "cmd/*", ours: []string{"internal/cli"}, mods: []string{"*"}},
		{pkg: "examples/*", ours: []string{"*"}, mods: []string{"*"}},
	}...)
}

func engine(pkg, highestGroup string) row {
	return row{
		pkg:      pkg,
		ours:     downFrom(highestGroup, "transport", "storage", "codec/cloudevent", "codec/encryption"),
		testOurs: []string{"storage/memstore", "transport/memqueue"},
	}
}

// withTests lets the test files of r import more rows.
func (r row) withTests(rows ...string) row {
	r.testOurs = append(r.testOurs, rows...)
	return r
}

func adapter(pkg, suite string, mods ...string) row {
	contract, _, _ := strings.Cut(pkg, "/")
	r := row{pkg: pkg, ours: helpers(contract, pkg), mods: mods, testOurs: []string{suite}}
	if slices.Contains(mods, "*") {
		r.ours = append(r.ours, drivers, nativetx, loan, gormgiven)
	}
	switch pkg {
	case "storage/gormstore/*":
		r.ours = append(r.ours, nativetx, loan, gormgiven)
	case "storage/*":
		r.ours = append(r.ours, "storage/gormstore/*", "storage/internal/gormlog")
	case "transport/*":
		r.ours = append(r.ours, "internal/remoting")
	}
	if contract == "idempotency" {
		r.ours = append(r.ours, tenantkey)
	}
	if contract == "storage" {
		r.ours = append(r.ours, "storage/internal/takeover", "storage/internal/rowfilter", "storage/internal/control", "storage/internal/txend",
			"storage/internal/tenantpoll", "storage/internal/gormctx", "storage/internal/perpool", "storage/internal/opener", "storage/internal/risk",
			"storage/internal/givenid")
	}
	return r
}

// library returns what the packages above the engines may import, and then the given rows. They know no database.
func library(more ...string) []string {
	rows := downFrom("consumer", "transport", "storage", "subscribe", "processor", "codec/cloudevent", "codec/encryption")
	return append(slices.DeleteFunc(rows, func(r string) bool { return r == "internal/sqltx/database/*" }), more...)
}

// bare lists the rows whose packages, tests included, reach no module of others
// but goleak, however long the way: a user who takes one adapter
// gets that adapter's client library and no other.
func bare() []string {
	return downFrom("consumer",
		"transport", "storage", "subscribe", "processor", "operator", ".", testkit+"*",
		"transport/transporttest", "storage/storagetest", "transport/memqueue", "storage/memstore",
		"idempotency/trackertest", "idempotency/memtracker",
	)
}
