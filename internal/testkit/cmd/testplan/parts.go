package main

import (
	"regexp"
	"slices"
	"strings"
)

// A part of the full tier runs on its own servers. docs/internals/testing.md says which parts a change needs, and
// the workflow runs each as a job.
type part struct {
	name string
	// owns has paths from the root, of any module. One that ends with /... includes the packages below it.
	// A package belongs to the part with the longest match.
	owns []string
	// repeats has the packages that it runs again, beside the part that owns them.
	repeats []string
	// brokerTests selects the tests that it takes from integration/brokers.
	brokerTests string
	// unraced tests run without the race detector, unless test.sh gets -race. List a test only if it is slow, and
	// repeats with other settings or more data what another test does with the race detector.
	unraced []string
}

// These parts are also known by name.
const (
	partBus        = "bus"
	partBrokers    = "brokers"
	partPulsar     = "pulsar"
	partFrameworks = "frameworks"
	partTimed      = "timed"
	partCurrent    = "current"
)

const (
	brokersPackage = "./integration/brokers"
	torturePackage = "./integration/torture"
	costPackage    = "./integration/cost"
)

// Three parts share integration/brokers. The part brokers skips exactly what the other two run, so it
// takes any test that these patterns miss.
const (
	testsOfAllBrokers = "Conformance|Matrix|LateAndPausedGroups|OldInstanceKeepsNewTopic|RollingRestartKeepsOrder|Takeover" +
		"|ClosingAfterLost.*|OutageCostsNoAttempt|SizeLimitIncludesHeaders|SlowLink.*|LeastPrivileges|FullBrokerIsDrained" +
		"|LeaderChange|OddMessagesBlockNoGroup|RotatedCredentials|MapForeign.*|EncryptedRepliesAndBroadcasts.*|SilentlyDropped.*" +
		"|DefaultOrder.*|ReceiverWithoutDatabaseMakesWay"
	pulsarTests   = "^TestPulsar|^Test(" + testsOfAllBrokers + ")$/pulsar"
	rocketmqTests = "^Test(" + testsOfAllBrokers + ")$/rocketmq"
	// pulsarTestsOfAllPackages are those of -pulsar.
	pulsarTestsOfAllPackages = pulsarTests + "|^TestTorture$/pulsar|^TestUpgrade$/^0[.](4|14)[.]0$/pulsar"
)

// scaledTests run at full size without the race detector, and with it on the workloads of GOCAP_SMALL.
const scaledTests = "TestManyCreatesHoldFewLocks|TestSameDataAsOnThePlainPool|TestStoragesAreAlike"

func allParts() []part {
	return []part{
		{name: partBus, owns: []string{"./cap/...", "./processor", "./saga/...", "./internal/consumer/...", "./internal/testkit/simulation"}},
		{name: "engine", owns: []string{"./..."}},
		{
			name: "storages",
			owns: []string{
				"./storage/...", "./idempotency/...", "./internal/sqltx/...",
				costPackage, "./integration/differential", "./integration/drivers/...", "./integration/schema", "./integration/tracking",
			},
			unraced: []string{
				"TestConformanceBehindPgBouncer", "TestConformanceInEveryModeOfTheDriver", "TestConformanceInMemory",
				"TestConformanceOfAnOrdinaryPool", "TestConformanceOnOneConnection", "TestConformanceOnOtherPools",
				"TestConformanceWithUnusualSessionSettings", "TestPlansAndSettingsOnMySQL", "TestTablesAreNamedAsConfigured",
				"TestHeadsOfLongKeysReadFewRows", "TestHistoryDoesNotSlowPolls", "TestNoStatementScansATable",
				"TestLargeBodies", "TestRowsBehindMaxBytesAreNotSent",
			},
		},
		{
			name:    "mongodb",
			owns:    []string{"./storage/mongodb/...", "./integration/mongodb"},
			unraced: []string{"TestConformanceWithLeastPrivileges", "TestPollsExamineFewDocuments", "TestWithTheLimitsAndOptionsOfAtlas"},
		},
		{
			name:    "transactions",
			owns:    []string{"./integration/peak", "./integration/pgx", "./integration/repositories", "./integration/slow", "./integration/tx"},
			unraced: []string{"TestManyMessagesInOneTransaction", "TestOldSnapshotBarelySlowsASequence"},
		},
		{
			name: "transports",
			owns: []string{
				"./transport/...", "./integration/delivery", "./integration/foreign/...", "./integration/sqlqueue", "./integration/sqs", "./integration/watermill",
			},
			unraced: []string{
				"TestKeyKeepsItsOrderBehindAFailedSend", "TestManyDueAtOnceAreEachSentOnce", "TestLargeBodiesAreNotAllInMemory",
				"TestManyOldMessages", "TestOnMySQL", "TestJoinedOrderFindsItsHeldKeyInALargeInbox", "TestTenantPassesAFlood",
			},
		},
		{name: partBrokers, owns: []string{brokersPackage}, unraced: []string{"TestSlowLinkReceivesBacklog", "TestSlowLinkSendsBacklog"}},
		{name: "rocketmq", owns: []string{"./transport/rocketmq", "./internal/remoting", "./integration/rocketmq/..."}, brokerTests: rocketmqTests},
		{name: partPulsar, owns: []string{"./transport/pulsar/..."}, brokerTests: pulsarTests},
		{
			name:    "services",
			owns:    []string{"./integration/..."},
			unraced: []string{"TestMovedServiceEndsWithTheSameTables", "TestNoInversionOnMongoDB", "TestNoInversionOnPostgres"},
		},
		{name: partFrameworks, repeats: []string{"./examples/frameworks/..."}}, // go list would download the frameworks
		{name: "upgrade", owns: []string{"./integration/upgrade/..."}},
		{name: "torture", owns: []string{torturePackage}},
		{name: partTimed}, // it has every package with a TestTimed
		{name: partCurrent, repeats: []string{
			"./storage/mysql", "./storage/postgres", "./storage/pgxtx", "./transport/rabbitmq",
			brokersPackage, "./integration/sqlqueue", "./integration/drivers", "./integration/tx", costPackage,
		}},
	}
}

// isUnraced reports whether a package runs without the race detector in its part, unless test.sh gets -race.
func isUnraced(pkg string) bool {
	return slices.Contains([]string{
		"./internal/testkit/archtest", // it only reads the source
		"./integration/tutorial",      // it runs programs that it builds itself
		"./integration/browser",       // the tests of dashboard and operator use the race detector
		"./integration/cli",           // so do those of internal/cli
		"./integration/upgrade",       // other parts test the same features with the race detector
	}, pkg)
}

// backendPackages matches the packages of the root module that a plain ./test.sh leaves to -backends.
var backendPackages = regexp.MustCompile(`^./(cmd|cap/capotel|idempotency/redistracker` +
	`|internal/(cli|remoting|sqltx/driver/mysqlpool|testkit/(archtest|cmd|simulation))` +
	`|examples/(brokers|cqrs|hello|idempotent|jobs|modules|mongodb|pgonly|product|quickstart|saga|schedules|sqlc|tenants)` +
	`|storage/(mongodb|mysql|pgxstore|pgxtx|sqlite|storagetest)|transport/(kafka|nats|redis|rocketmq|sqs|sqlqueue/mysqlqueue))(/|$)|^./codec$`)

func partNames() (names []string) {
	for _, p := range allParts() {
		names = append(names, p.name)
	}
	return names
}

// partNamed returns the zero part for an unknown name.
func partNamed(name string) part {
	for _, p := range allParts() {
		if p.name == name {
			return p
		}
	}
	return part{}
}

// ownerOf returns the name of the part that runs a package.
func ownerOf(pkg string) (name string) {
	longest := 0
	for _, p := range allParts() {
		for _, pattern := range p.owns {
			if top := strings.TrimSuffix(pattern, "/..."); matches(pattern, pkg) && len(top) > longest {
				name = p.name
				longest = len(top)
			}
		}
	}
	return name
}

func matches(pattern, pkg string) bool {
	top, below := strings.CutSuffix(pattern, "/...")
	return pkg == top || below && strings.HasPrefix(pkg, top+"/")
}
