package archtest

import (
	"slices"
	"strings"
)

// A row says what one package may import beside the standard library and
// itself. What it may import holds for its test files too.
type row struct {
	pkg      string    // folder below the module root; "." is the root, "x/*" all below x without a row of their own
	ours     []string  // rows whose packages it may import; "*" is any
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

// leaktest is what the tests of every package may import. A user's `go mod tidy`
// downloads what the tests of the packages he imports need: its goleak is small,
// needs nothing but the standard library, and comes along with fx's tests anyway.
const leaktest = "internal/testkit/leaktest"

// faultstore is for the tests of the packages that use a storage.
const faultstore = "internal/testkit/faultstore"

// table is the dependency rule. A row that names "internal/*" does not get
// internal/engine with it: a package belongs to the most exact row.
func table() []row {
	return []row{
		// Contracts. They do not know each other, nor anything else but the helpers of
		// the default codec.
		{pkg: "transport", ours: []string{"internal/message/jsonbody", "internal/bridge/optional"}},
		{pkg: "internal/message/jsonbody"},
		{pkg: "storage", ours: []string{"internal/bridge/optional"}},
		{pkg: "internal/bridge/optional"},
		{pkg: "storage/internal/tenantpoll", ours: []string{"storage"}},
		{pkg: "storage/internal/takeover", ours: []string{"storage"}},
		{pkg: "storage/internal/control", ours: []string{"storage"}},
		{pkg: "storage/internal/rowfilter", ours: []string{"storage", "internal/*"}},
		{pkg: "storage/internal/txend"},
		{pkg: "storage/internal/perpool", testOurs: []string{"internal/*"}},

		// Mechanics. Those of the rows are for the engines only, else a
		// transport could reach storage through them.
		{pkg: "internal/*", ours: []string{"internal/*", "internal/message/jsonbody"}},
		{pkg: "internal/bridge/extension", ours: []string{"storage", "transport"}},
		{pkg: "internal/message/payload", ours: []string{"transport", "codec/cloudevent", "codec/encryption", "internal/*", "internal/message/jsonbody"}},
		{pkg: "internal/message/msgtype", ours: []string{"transport"}},
		{pkg: "internal/message/contract", ours: []string{"transport", "internal/*", "internal/message/jsonbody", "internal/message/msgtype", "internal/message/payload"}, testOurs: []string{"codec/*"}},
		{pkg: leaktest, mods: []string{modGoleak}},
		{pkg: "internal/sqltx/pool/txlimit", ours: []string{"storage", "internal/*"}},
		{pkg: "internal/sqltx/pool/keptconn", ours: []string{"internal/sqltx/pool/txlimit"}},
		{pkg: "internal/sqltx/tx/txsession", ours: []string{"storage", "internal/*"}},
		{pkg: "internal/sqltx/tx/ctxpool", ours: []string{"internal/sqltx/tx/txsession", "internal/*"}},
		{pkg: "internal/sqltx/tx/nativetx", ours: []string{"internal/sqltx/pool/txlimit", "internal/sqltx/tx/txsession"}, mods: []string{modGorm}},
		{pkg: "internal/remoting", mods: []string{"github.com/klauspost/compress", "github.com/pierrec/lz4/v4"}},
		{pkg: "internal/sqltx/driver/pgahead", ours: []string{"internal/sqltx/driver/pgpool", "internal/*"}, mods: []string{"*"}},
		{pkg: "internal/sqltx/driver/pgpool", ours: []string{"internal/*"}, mods: []string{"*"}},
		{pkg: "internal/sqltx/driver/mysqlpool", ours: []string{"internal/*"}, mods: []string{"*"}},
		{pkg: "internal/testkit/cmd/*", ours: []string{"internal/*"}, mods: []string{"*"}},
		{pkg: "internal/engine", ours: []string{"storage", "internal/*", "internal/metadata"}, testOurs: []string{"storage/memstore", faultstore}},
		{pkg: "internal/schedule", ours: []string{"storage", "internal/*", "internal/engine"}},
		{pkg: "operator/internal/textmatch", ours: []string{"internal/*"}, mods: []string{modText}},
		{pkg: "internal/schedule/calendar", mods: []string{modCron}},
		{pkg: "internal/consumer/election", ours: []string{"storage", "internal/*"}, testOurs: []string{"storage/memstore"}},
		{pkg: "internal/consumer/limit", ours: []string{"storage", "internal/*"}},
		{pkg: faultstore, ours: []string{"storage", "internal/bridge/sagabatch"}, testOurs: []string{"storage/memstore"}},
		{pkg: "internal/testkit/simulation", testOurs: []string{
			"cap", "cap/capshard", "subscribe", "saga", "operator", "idempotency", "idempotency/memtracker", "codec/encryption",
			"storage", "storage/memstore", "transport", "transport/memqueue", faultstore, "internal/*",
		}},

		// Engines. They do not know each other. Their tests run on the memory
		// adapters, which import no module of others.
		{pkg: "internal/consumer/admission", ours: []string{"storage"}},
		engine("internal/consumer/identity"),
		engine("internal/consumer/attempt", "internal/consumer/identity", "internal/sqltx/pool/txlimit", "internal/sqltx/tx/txsession"),
		engine("internal/consumer", "internal/consumer/admission", "internal/consumer/attempt", "internal/consumer/identity", "internal/sqltx/pool/txlimit", "internal/metadata").withTests("subscribe", "processor"), // it counts its work in the stored format, and its external tests wire it as a bus does
		engine("internal/consumer/fanout", "internal/consumer/attempt", "internal/consumer/identity"),
		engine("subscribe", "internal/consumer/fanout", "internal/consumer", "internal/consumer/attempt"),
		engine("processor", "internal/engine/unroutable"),
		{pkg: "internal/engine/unroutable", ours: []string{"storage", "transport", "internal/engine"}},
		{pkg: "subscribe/internal/bustest", testOurs: []string{"cap", "cap/captest", "subscribe", "storage", "transport", "storage/memstore", "transport/memqueue"}},

		{pkg: "cap/internal/bustest", testOurs: []string{"*"}},
		{pkg: "cap/internal/enginetest", testOurs: append([]string{".", "cap", "cap/internal/testrig", "operator", "internal/metadata", "internal/schedule", "storage/memstore", "transport/memqueue", faultstore}, library()...)},
		{pkg: "cap/internal/testrig", ours: []string{".", "cap", "operator", "subscribe", "storage", "transport", "storage/memstore", "transport/memqueue", faultstore}},

		// What people do to messages, on the storage alone.
		{pkg: "internal/metadata", ours: []string{"storage", "internal/*"}},
		{pkg: "internal/metadata/overdue", ours: []string{"storage", "internal/metadata"}},
		{pkg: "operator", ours: []string{"storage", "transport", "internal/*", "internal/metadata", "internal/schedule", "operator/internal/textmatch", "internal/metadata/overdue", "internal/bridge/sagamarker", "saga/sagastate"}, testOurs: []string{"storage/memstore"}},
		{pkg: "operator/internal/bustest", testOurs: []string{"cap", "operator", "subscribe", "transport", "internal/testkit/faultstore", "storage/memstore", "transport/memqueue"}},

		// Options, and the facade.
		{pkg: "internal/monitor", ours: append([]string{".", "operator", "internal/metadata", "internal/metadata/overdue"}, library()...)},
		{pkg: ".", ours: append(library(), "internal/schedule")},
		{
			// Its tests with a database stand in integration/: a test import of a
			// driver is downloaded by every user's go mod tidy (348 MB instead of
			// 19 MB, measured with SQLite).
			pkg:      "cap",
			ours:     append([]string{".", "operator", "internal/metadata", "internal/schedule", "internal/schedule/calendar", "internal/bridge/sagabatch", "internal/monitor", "internal/consumer/fanout", "internal/consumer/identity", "internal/sqltx/tx/txsession", "internal/sqltx/pool/txlimit"}, library()...),
			testOurs: []string{"storage/memstore", "transport/memqueue", faultstore, "cap/internal/testrig"},
			files:    []fileRow{{names: []string{"fx.go", "fx_adapter.go", "*fx*_test.go"}, mods: []string{modFx}}},
		},
		{
			pkg:      "cap/captest",
			ours:     append([]string{".", "cap", "operator", "internal/schedule", "internal/message/contract", "storage/memstore", "transport/memqueue"}, library()...),
			testOurs: []string{faultstore},
		},

		{
			pkg:      "dashboard",
			ours:     []string{".", "cap", "operator", "storage", "saga/sagastate", "internal/*"},
			testOurs: []string{"transport", "subscribe", "internal/testkit/faultstore", "storage/memstore", "transport/memqueue"},
			files:    []fileRow{{names: []string{"fx.go", "fx_test.go"}, mods: []string{modFx}}},
		},

		{pkg: "internal/bridge/sagamarker", ours: []string{"storage", "saga/sagastate"}},
		{pkg: "internal/bridge/sagabatch", ours: []string{"storage"}},
		{pkg: "saga/sagastate", ours: []string{"storage"}},
		{
			pkg:      "saga",
			ours:     append([]string{"cap", "operator", "saga/sagastate", "internal/metadata", "internal/bridge/sagamarker", "internal/bridge/sagabatch", "internal/message/jsonbody"}, library()...),
			testOurs: []string{"cap/captest", "internal/testkit/faultstore", "storage/memstore", "transport/memqueue"},
		},

		// Effects past the inbox. The trackers know their client library alone, and
		// the tests of those on databases stand in integration/tracking/.
		{
			pkg:      "idempotency",
			ours:     []string{"subscribe", "transport", "internal/*", "internal/message/payload"},
			testOurs: []string{"idempotency/memtracker", "cap", "cap/captest", "operator", ".", "storage", "storage/memstore", "transport/memqueue"},
			files:    []fileRow{{names: []string{"*fx*_test.go"}, mods: []string{modFx}}},
		},

		{
			pkg:      "cap/capwm",
			ours:     append([]string{".", "cap"}, library()...),
			mods:     []string{modWM},
			testOurs: []string{"operator", "storage/memstore", "transport/memqueue"},
		},

		// Their tests are in integration/telemetry, which keeps the SDK out of this module.
		{pkg: "cap/capotel", ours: append([]string{".", "cap", "operator"}, library()...), mods: []string{modOtel, modOtel + "/metric", modOtel + "/trace"}},
		{pkg: "cap/caphealth", ours: []string{"cap"}},
		{
			pkg:      "cap/capshard",
			ours:     append([]string{".", "cap", "operator", "internal/consumer/identity"}, library()...),
			testOurs: []string{"saga", faultstore, "storage/memstore", "transport/memqueue"},
			files:    []fileRow{{names: []string{"fx.go", "fx_test.go"}, mods: []string{modFx}}},
		},

		{pkg: "codec/cloudevent", ours: []string{"transport", "internal/message/jsonbody"}},
		{pkg: "codec/encryption", ours: []string{"transport", "internal/*"}},
		// Codecs with a library of their own. No other package links them.
		{pkg: "codec/*", ours: []string{"transport", "codec/*", "internal/*", "internal/message/jsonbody"}, mods: []string{"*"}},

		// Conformance suites.
		{pkg: "transport/transporttest", ours: []string{"transport", "internal/*"}},
		{pkg: "storage/storagetest", ours: []string{"storage", "internal/*", "internal/bridge/sagabatch"}, testOurs: []string{"storage/memstore", faultstore}},
		{pkg: "idempotency/trackertest", ours: []string{"idempotency", "internal/*"}, testOurs: []string{"idempotency/memtracker"}},

		// Adapters know their own kind and any client library. Those in memory have
		// none, and gormstore has no driver.
		adapter("transport/*", "transport/transporttest", "*"),
		adapter("storage/*", "storage/storagetest", "*").withTests("cap", "subscribe", "transport/memqueue"), // for examples with a bus
		adapter("idempotency/*", "idempotency/trackertest", "*"),
		adapter("transport/memqueue", "transport/transporttest"),
		{pkg: "transport/cutover", ours: []string{"transport", "transport/*", "internal/*"}, testOurs: []string{"transport/transporttest", "transport/memqueue"}},
		adapter("storage/memstore", "storage/storagetest"),
		adapter("idempotency/memtracker", "idempotency/trackertest"),
		adapter("storage/gormstore/*", "storage/storagetest", modGorm),
		{pkg: "storage/internal/gormctx", ours: []string{"internal/*", "internal/sqltx/tx/txsession"}, mods: []string{modGorm}},
		{pkg: "storage/internal/gormlog", ours: []string{"storage/internal/gormctx"}, mods: []string{modGorm}},

		// Programs. Nothing imports them.
		{pkg: "cmd/*", ours: []string{"internal/cli"}, mods: []string{"*"}},
		{pkg: "internal/cli/capimport", ours: []string{"storage", "storage/gormstore/*", "transport", "internal/*", "internal/metadata"}, mods: []string{modGorm}},
		{pkg: "internal/cli", ours: []string{"*"}, mods: []string{"*"}},
		{pkg: "examples/*", ours: []string{"*"}, mods: []string{"*"}},
	}
}

func engine(pkg string, more ...string) row {
	return row{
		pkg:      pkg,
		ours:     append(more, "transport", "storage", "internal/*", "internal/engine", "internal/consumer/election", "internal/bridge/extension", "internal/consumer/limit", "internal/message/jsonbody", "internal/message/payload", "codec/cloudevent", "codec/encryption"),
		testOurs: []string{"storage/memstore", "transport/memqueue", faultstore},
	}
}

// withTests lets the test files of r import more rows.
func (r row) withTests(rows ...string) row {
	r.testOurs = append(r.testOurs, rows...)
	return r
}

func adapter(pkg, suite string, mods ...string) row {
	contract, _, _ := strings.Cut(pkg, "/")
	r := row{pkg: pkg, ours: []string{contract, pkg, "internal/*"}, mods: mods, testOurs: []string{suite}}
	if slices.Contains(mods, "*") {
		r.ours = append(r.ours, "internal/sqltx/driver/pgpool", "internal/sqltx/driver/pgahead", "internal/sqltx/driver/mysqlpool", "internal/sqltx/tx/nativetx")
	}
	if pkg == "storage/gormstore/*" {
		r.ours = append(r.ours, "internal/sqltx/tx/nativetx")
	}
	if pkg == "storage/*" {
		r.ours = append(r.ours, "storage/gormstore/*", "storage/internal/gormlog")
	}
	if pkg == "transport/*" {
		r.ours = append(r.ours, "internal/remoting")
	}
	if contract != "transport" {
		r.ours = append(r.ours, "internal/sqltx/tx/txsession")
	}
	if contract == "storage" {
		r.ours = append(r.ours, "internal/bridge/sagabatch", "internal/sqltx/pool/txlimit", "internal/sqltx/pool/keptconn", "storage/internal/takeover", "storage/internal/rowfilter", "storage/internal/control", "storage/internal/txend", "storage/internal/tenantpoll")
		r.ours = append(r.ours, "internal/sqltx/tx/ctxpool", "storage/internal/gormctx", "storage/internal/perpool")
	}
	return r
}

func library() []string {
	return []string{"transport", "storage", "subscribe", "processor", "internal/*", "internal/engine", "internal/consumer", "internal/consumer/attempt", "internal/engine/unroutable", "internal/bridge/extension", "internal/message/msgtype", "internal/message/payload", "codec/cloudevent", "codec/encryption"}
}

// bare lists the rows whose packages, tests included, reach no module of others
// but those of testOnly, however long the way: a user who takes one adapter
// gets that adapter's client library and no other.
func bare() []string {
	return []string{
		"transport", "storage", "subscribe", "processor", "operator", ".", "internal/*", "internal/engine", "internal/consumer",
		"transport/transporttest", "storage/storagetest", "transport/memqueue", "storage/memstore",
		"idempotency/trackertest", "idempotency/memtracker",
	}
}
