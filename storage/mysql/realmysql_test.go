package mysql_test

import (
	"testing"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

// These tests depend on plans, locks or privileges, in which MySQL differs from MariaDB.
func TestOnMySQL(t *testing.T) {
	t.Parallel()
	testenv.RerunOnMySQL(t, "TestConformance", "TestConformanceWithSafeUpdates", "TestOnlyTheApplicationsReadsArePrepared", "TestReadThatCannotBePreparedIsInterpolated",
		"TestPreparingAReadKeepsTheRowCount",
		"TestBodiesAreIntactInMultibyteCharacterSets",
		"TestDuplicateBlocksNoOtherPublisher", "TestGivenIDStartsNoSnapshot", "TestDeletedIDIsNoDuplicate",
		"TestDuplicateWithoutFreeConnection", "TestDuplicateInOneTransaction", "TestDuplicateOfUncommittedMessage",
		"TestInterruptedPublishLeavesNothingToSend", "TestLockTimeoutLeavesNoRow", "TestGivenIDsKeepTheirOrder",
		"TestDuplicateWithPrivilegesOfPublisher", "TestGivenIDBlocksNoOtherPublisher", "TestGivenIDWithoutAutocommit",
		"TestSagaBatchLocksOnlyItsRows", "TestSagaBatchLocksInOrder", "TestSagaBatchAfterItsTransactionIsRefused",
		"TestPublishAfterADeadlock", "TestDeadlockInAppendEndsTransaction", "TestPublishAfterRawCommitIsRefused",
		"TestReusedIDBlocksNoOtherPublisher", "TestReusedIDsOfConcurrentTransactions",
		"TestSkippedChecksAgreeWithTheServer", "TestDeadlockInRowsRefusesAPublish", "TestGuardKeepsRowCount", "TestHandlersIsolationLevelStaysHidden",
		"TestDeadlockOnAnotherPoolWithoutAutocommit", "TestPublishInATransactionThatPreparesEverything", "TestPublishSurvivesTheLossOfItsSavepoint",
		"TestRowCountReachesProceduresAndTextsOfSeveralStatements", "TestGuardNoticesADeadlockWithoutAnError",
		"TestDeadlockInASessionWithoutAutocommit", "TestPublishInASessionWithoutAutocommit", "TestAutocommitIsReadFromTheDriver",
		"TestVanishedInstanceKeepsNoReceivedMessageLocked", "TestVanishedPublisherKeepsNoIDLocked", "TestOwnTransactionsRestoreTheSessionsTimeouts",
		"TestDocumentedPrivilegesMigrate", "TestUserWithoutCreatePrivilege")
}

// These tests are separate because the full tier runs them without the race detector. TestOnMySQL runs with it,
// since some code of the storage runs only on MySQL.
func TestPlansAndSettingsOnMySQL(t *testing.T) {
	t.Parallel()
	testenv.RerunOnMySQL(t, "TestConformanceWithUnusualSessionSettings/gbk",
		"TestNoStatementScansATable", "TestHeadsOfLongKeysReadFewRows", "TestTenantPollReadsFewRows",
		"TestLargeBacklogsAreNotRead", "TestSagasTimersAndMetadataReadFewRows", "TestCountCanSkipSucceededRows", "TestMessageIsFoundAmongManyTopics")
}
