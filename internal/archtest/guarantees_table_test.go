package archtest

func guarantees() []guarantee {
	return append([]guarantee{{
		title: "No loss",
		bus:   []string{"cap.TestPublishBeforeStartAndAfterStopIsSentByTheNextStart", "cap.TestEveryGroupGetsMessagesPublishedDuringBrokerOutage", "internal/consumer.TestWhatCannotBeStoredIsNotAcked"},
		storage: [4]proof{
			shown("integration/recovery.TestKilledAtRandomMoments", "integration/recovery.TestC024KilledBeforeItIsSettled/sqlite unavailable", "integration/recovery.TestC121KilledInAHandler"),
			shown("integration/recovery.TestSwarm/postgres", "integration/recovery.TestC024KilledBeforeItIsSettled/postgres unavailable", "integration/recovery.TestPostgresRestartsUnderLoad"),
			shown("integration/recovery.TestSwarm/mariadb", "integration/recovery.TestC024KilledBeforeItIsSettled/mariadb unavailable", "integration/recovery.TestMariaDBRestartsUnderLoad"),
			shown("storage/memstore.TestIndexesHoldThroughRandomWork"),
		},
		carrier: with(carried("what was acked does not come again", "another consumer gets what a lost one had in flight"),
			shown("transport/memqueue.TestStoredMeansAckedByEveryGroup", "transport/memqueue.TestNothingStoredIsLostUnderFaults", "integration/recovery.TestKilledAtRandomMoments"),
			shown("transport/rabbitmq.TestFaults/broker killed", "integration/delivery.TestC073SentMeansConfirmed", "integration/recovery.TestC073BrokerRestarts", "integration/delivery.TestBrokerRetryLosesNothing"),
			shown("integration/watermill.TestBrokerDiesAndComesBack"),
			shown("integration/sqlqueue.TestKilledConsumerIsTakenOver", "integration/sqlqueue.TestDatabaseRestarts", "integration/sqlqueue.TestRestoredTablesInvalidateCachedGroups"),
		),
	}, {
		title: "No phantom",
		bus:   []string{"cap.TestOnlyCommittedMessagesLeave", "cap.TestConcurrentTransactionsDoNotMix", "integration/tx.TestTransactions"},
		storage: with(stored("tx/invisible", "tx/rollback"),
			shown("integration/tx.TestTransactions/sqlite", "storage/sqlite.TestNoRowInATransactionThatSQLiteHasRolledBack"),
			shown("integration/tx.TestTransactions/postgres"),
			shown("integration/tx.TestTransactions/mariadb", "storage/mysql.TestPublishAfterADeadlock"),
			shown(),
		),
		carrier: [4]proof{
			shown("integration/brokers.TestMatrix/sqlite+memqueue"), shown("integration/brokers.TestMatrix/memstore+rabbitmq", "integration/delivery.TestRabbitMQ"),
			shown("integration/brokers.TestMatrix/mariadb+watermill-amqp"), shown("integration/brokers.TestMatrix/postgres+sqlqueue", "integration/brokers.TestMatrix/mariadb+sqlqueue-mariadb"),
		},
	}, {
		title: "Duplicates are dropped",
		bus:   []string{"processor.TestEachSendHasTheSameMessage", "integration/delivery.TestRepeatedDeliveries", "internal/consumer.TestARepeatedMessageIsHandledOnce", "internal/consumer.TestARepeatedMessageInOneBatchIsHandledOnce"},
		storage: with(stored("accept/dedup", "accept/concurrent", "accept/bytes"),
			shown("integration/recovery.TestC022CutWhileSending/sqlite"), shown("integration/recovery.TestC022CutWhileSending/postgres"), shown("integration/recovery.TestC022CutWhileSending/mariadb")),
		carrier: with(carried("the same id may be sent twice", "headers arrive as they were"),
			shown(), shown("transport/rabbitmq.TestReadsWhatCAPSends"), shown("transport/wmadapter.TestOneUUIDForManyMessages"), shown("integration/sqlqueue.TestPublish")),
	}, {
		title: "One effect",
		bus:   []string{"internal/consumer.TestEffectAndSuccessAreAtomic", "internal/consumer.TestACommitWhoseOutcomeIsUnknownHasItsEffectOnce", "cap.TestPublishInAHandlerCommitsWithItsSuccess", "cap.TestReplyAndSuccessAreAtomic", "integration/tracking.TestOneEffectOfManyProcesses"},
		storage: with(stored("inboxtx/commit", "inboxtx/lost", "race/tx-or-takeover"),
			shown("integration/tx.TestHandlerTransactionCommitsOnlyOnSuccess/sqlite", "integration/tx.TestLostLeaseRollsBackHandlerTransaction/sqlite"),
			shown("integration/tx.TestHandlerTransactionCommitsOnlyOnSuccess/postgres", "integration/tx.TestLostLeaseRollsBackHandlerTransaction/postgres", "storage/postgres.TestHandlerEndingItsTransactionDoesNotSucceed"),
			shown("integration/tx.TestHandlerTransactionCommitsOnlyOnSuccess/mariadb", "integration/tx.TestLostLeaseRollsBackHandlerTransaction/mariadb", "storage/mysql.TestSettleAfterADeadlock"),
		),
		carrier: [4]proof{
			shown("integration/tx.TestC133HandlerInTransaction"), shown("integration/recovery.TestSwarm", "integration/delivery.TestRabbitMQ"),
			shown("integration/brokers.TestMatrix/mariadb+watermill-amqp"), shown("integration/brokers.TestMatrix/postgres+sqlqueue", "integration/brokers.TestMatrix/mariadb+sqlqueue-mariadb"),
		},
	}, {
		title: "Order of a key",
		bus:   []string{"cap.TestKeysAreHandledInOrderThroughFailures", "cap.TestOrderOverInstances", "cap.TestAKeyThatWaitsHoldsUpNoOther", "cap.TestOrderedRequiresTransportSupport"},
		storage: with(stored("heads/first", "heads/order-of-accept"),
			shown("integration/ordering.TestNoInversionOnSQLite", "integration/delivery.TestC026Order/sqlite"),
			shown("integration/ordering.TestNoInversionOnPostgres", "integration/delivery.TestC026Order/postgres", "integration/delivery.TestC110LateCommit/postgres"),
			shown("integration/delivery.TestC026Order/mariadb", "integration/delivery.TestC110LateCommit/mariadb")),
		carrier: with(carried("an ordered group delivers to one receiver", "the next receiver goes on in order"),
			shown(), shown(),
			proof{never: "`Ordered` is refused: Watermill does not report whether there is one receiver"}, shown("integration/sqlqueue.TestKilledConsumerOfOrderedGroupIsTakenOver")),
	}, {
		title: "Takeover in time",
		bus:   []string{"processor.TestRowsOfADeadInstanceAreTakenOverInTime", "integration/delivery.TestC048LongHandler", "integration/delivery.TestC019ClockStepsBack", "cap.TestASendThatNeverReturnsLeavesTheRowsToOthers", "internal/engine.TestFiveCrashesFailPermanently"},
		storage: with(stored("takeover/dead", "takeover/live", "takeover/shared"),
			shown("integration/recovery.TestKilledAtRandomMoments", "integration/tx.TestC020TwoProcesses"),
			shown("integration/recovery.TestSwarm/postgres", "integration/recovery.TestMessageThatKillsItsProcess", "integration/drivers.TestAFrozenInstanceBlocksNoLeaseOrQueueLock"),
			shown("integration/recovery.TestSwarm/mariadb", "integration/drivers.TestAFrozenInstanceBlocksNoLeaseOrQueueLock"), proof{never: "it ends with its process: no instance is left to take over"}),
		carrier: with(carried("the next receiver gets what the last one had in flight"),
			shown(), shown("integration/recovery.TestSwarm"), shown("integration/brokers.TestMatrix/mariadb+watermill-amqp"), shown("integration/sqlqueue.TestKilledConsumerIsTakenOver", "integration/sqlqueue.TestPostgreSQLReleasesTheLocksOfAFrozenClient")),
	}}, moreGuarantees()...)
}

func moreGuarantees() []guarantee {
	return []guarantee{{
		title: "Terminal states are permanent",
		bus:   []string{"integration/recovery.TestC039FinalStatesStay", "cap.TestAnOutcomeThatIsStoredTwiceIsCountedOnce", "cap.TestARequeueOfEveryState", "internal/engine.TestALeaseExpiresByTheClockBeforeItsTimerFires"},
		storage: with(stored("final/succeeded", "final/failed", "settle/not-owned", "race/settle-or-takeover"),
			shown(), shown("integration/recovery.TestFrozenPastItsLease/postgres"), shown("integration/recovery.TestFrozenPastItsLease/mariadb")),
	}, {
		title: "Counted attempts",
		bus:   []string{"processor.TestOutcomesOfASend", "processor.TestBrokerOutageCostsNoAttempt", "internal/consumer.TestAShutdownIsNoAttempt", "internal/consumer.TestALostLeaseIsNoAttempt", "processor.TestALostLeaseIsNoAttempt", "integration/recovery.TestC044RestartsAreNoFailures", "internal/engine.TestAStopChargesNothingThoughAHandlerDoesNotReturn"},
		storage: with(stored("settle/retry", "settle/twice", "claim/release", "takeover/left"),
			shown("integration/recovery.TestStoppedUnderLoad/sqlite"), shown("integration/recovery.TestStoppedUnderLoad/postgres"), shown("integration/recovery.TestStoppedUnderLoad/mariadb")),
		carrier: [4]proof{
			shown("transport/memqueue.TestBusyGroupCostsNoAttempt", "transport/memqueue.TestDeclaredGroupWithoutReceiverCostsNoAttempt"),
			shown("transport/rabbitmq.TestFaults/connection cut", "transport/rabbitmq.TestChannelErrorFailsOnlyOffendingMessages", "integration/delivery.TestRabbitMQ"),
			shown("transport/wmadapter.TestErrorsOfPublish", "transport/wmadapter.TestSlowFailuresCostNoAttempts"),
			shown("integration/sqlqueue.TestUnavailableDatabaseDelaysStart"),
		},
	}, {
		title: "Clean stop",
		bus:   []string{"cap.TestStopReturnsInTimeWhateverAHandlerDoes", "cap.TestStopReturnsInTimeWhateverTheStorageDoes", "cap.TestStopWaitsForRunningHandlers", "cap.TestCommittedMessagesAreSentBeforeAJobEnds", "cap.TestStartAndStopUnderStress", "cap.TestTheBusStopsFirst", "integration/recovery.TestC169QuietStop"},
		storage: [4]proof{
			shown("integration/recovery.TestStoppedUnderLoad/sqlite", "storage/sqlite.TestCloseLeavesWhatNewWasGiven"), shown("integration/recovery.TestStoppedUnderLoad/postgres"),
			shown("integration/recovery.TestStoppedUnderLoad/mariadb"), shown("storage/memstore.TestNothingIsLeftBehind"),
		},
		carrier: with(carried("receive ends with its context", "a group goes on after a stop", "a send ends with its context"),
			shown(), shown("integration/recovery.TestC085StopWhileTheBrokerIsMute", "transport/rabbitmq.TestCallsToHangingBrokerTimeOut"),
			shown("transport/wmadapter.TestHangingCallsAreBounded"), shown("integration/sqlqueue.TestCallsToHangingDatabaseTimeOut")),
	}, {
		title: "No silent stall",
		bus:   []string{"cap.TestHealthReportsEveryFailingMethod", "cap.TestHealthReportsABacklogThatNothingPicksUp", "cap.TestHealthReportsHandlersThatHangOrKeepFailing"},
	}, {
		title: "No stall by dead connections",
		bus:   []string{"internal/consumer.TestHangingTransactionTimesOut", "cap.TestStartWithoutReplyTimesOut"},
		storage: [4]proof{
			{never: "there is no connection that could die"},
			shown("integration/recovery.TestRecoveryFromSilentlyDroppedConnections", "integration/recovery.TestLeaseOutlivesItsConnections", "internal/sqltx/pgpool.TestDroppedConnectionsDoNotDelayStatements", "internal/sqltx/pgpool.TestTimedUnansweredConnection", "storage/postgres.TestSessionWithoutAClientEnds"),
			shown("integration/recovery.TestRecoveryFromSilentlyDroppedConnections", "integration/recovery.TestLeaseOutlivesItsConnections", "internal/sqltx/mysqlpool.TestDroppedConnectionsDoNotDelayStatements", "internal/sqltx/mysqlpool.TestTimedUnansweredConnection", "internal/sqltx/mysqlpool.TestEndsWithoutAnswer", "storage/mysql.TestSessionWithoutAClientEnds"),
			{never: "there is no connection that could die"},
		},
		carrier: [4]proof{
			{never: "there is no connection that could die"},
			shown("transport/rabbitmq.TestCallsToHangingBrokerTimeOut"),
			shown("transport/wmadapter.TestHangingCallsAreBounded"),
			shown("integration/sqlqueue.TestNoAnswerToACommit", "integration/sqlqueue.TestCallsToHangingDatabaseTimeOut"),
		},
	}, {
		title: "The committer waits for no broker",
		bus:   []string{"cap.TestPublishDoesNotNeedTheBroker", "cap.TestUnavailableBrokerDoesNotFailStart", "cap.TestPublishWhileStoppingLosesNothing"},
		storage: [4]proof{
			shown("integration/delivery.TestC028NoTransactionWhileSending/sqlite"), shown("integration/delivery.TestC028NoTransactionWhileSending/postgres"),
			shown("integration/delivery.TestC028NoTransactionWhileSending/mariadb"), shown("cap.TestPublishDoesNotNeedTheBroker"),
		},
		carrier: [4]proof{
			shown("cap.TestPublishDoesNotNeedTheBroker"), shown("integration/delivery.TestRabbitMQ"),
			shown("integration/watermill.TestBrokerDiesAndComesBack"), shown("integration/sqlqueue.TestUnavailableDatabaseDelaysStart"),
		},
	}, {
		title: "Bounded memory and logs",
		bus:   []string{"internal/consumer.TestBytesInFlightAreBounded", "internal/consumer.TestOneMessageOfManySubscriptionsIsStored", "internal/consumer.TestReceivingPausesWhileTheWorkersAreFull", "processor.TestLargeBodiesAreBounded", "processor.TestErrorsArePaced", "internal/engine.TestErrorsOfTheDatabaseAreLoggedSeldom", "integration/delivery.TestC178LargeBodies", "integration/security.TestHostileMessages/memqueue"},
		storage: with(stored("limits/bytes", "limits/takeover-bytes"),
			shown(), shown("storage/postgres.TestHistoryDoesNotSlowPolls"), shown("storage/mysql.TestLargeBodies"), shown("storage/memstore.TestMemoryGoesBackAfterPurge")),
		carrier: with(carried("the window bounds what is unanswered", "deliver blocks while the workers are full"),
			shown("integration/security.TestHostileMessages/memqueue"), shown("transport/rabbitmq.TestLargeBodiesMakeTheWindowSmaller", "integration/security.TestHostileMessages/rabbitmq", "integration/delivery.TestC084Prefetch"), shown(), shown("integration/sqlqueue.TestRowsAreDeletedOnceAllGroupsAck")),
	}, {
		title: "One bad message holds up no other",
		bus:   []string{"internal/consumer.TestMessageWithInvalidTopicIsStoredAsFailed", "subscribe/internal/bustest.TestWhatCannotBeDecodedFailsAtOnceWithItsBody", "processor.TestOneRefusedMessageOfABatchFailsAlone", "processor.TestUnroutableCostsNoAttempt", "integration/delivery.TestC028NoTransactionWhileSending"},
		storage: with(stored("accept/any-bytes", "accept/long-id"),
			shown("storage/sqlite.TestOneBadRowDoesNotStallItsBatch"), shown("storage/postgres.TestContentRoundTrips"), shown("storage/mysql.TestOverlongNamesAreRefused")),
		carrier: with(carried("a name that cannot be sent harms no other message", "a message that is too large is refused alone"),
			shown("integration/security.TestLimitsOfForeignMessages"), shown("integration/delivery.TestRabbitMQForeignMessages", "integration/delivery.TestC094OversizeOnRabbitMQ"),
			shown("transport/wmadapter.TestOneBadMessageFailsAlone"), shown("integration/sqlqueue.TestUnsendableMessageFailsAlone")),
	}, {
		title: "No secrets in logs",
		bus:   []string{"integration/security.TestNoSecretInAnyText", "internal/archtest.TestSQLIsMadeOfConstants", "transport.FuzzJSON"},
		storage: [4]proof{
			shown("integration/security.TestNoSecretInAnyText/sqlite", "storage/sqlite.FuzzFile"), shown("integration/security.TestNoSecretInAnyText/postgres", "storage/postgres.TestErrorsHideThePassword", "storage/postgres.FuzzDSN"),
			shown("integration/security.TestNoSecretInAnyText/mariadb", "storage/mysql.TestErrorsHideThePassword", "storage/mysql.FuzzDSN"), shown("integration/security.TestNoSecretInAnyText"),
		},
		carrier: [4]proof{
			shown("integration/security.TestNoSecretInAnyText"), shown("integration/security.TestNoSecretInAnyText/rabbitmq", "transport/rabbitmq.TestNoSecretGetsOut", "transport/rabbitmq.FuzzURL"),
			{never: "a module logs and returns what it likes"},
			shown("integration/security.TestNoSecretInAnyText/sqlqueue", "transport/sqlqueue/pgqueue.TestNothingShowsThePassword", "transport/sqlqueue/pgqueue.FuzzDSN", "transport/sqlqueue/mysqlqueue.FuzzDSN"),
		},
	}, {
		title: "Delays",
		bus:   []string{"cap.TestDelayedMessagesLeaveInTimeAndNotBefore", "cap.TestDelaysHoldAcrossARestart", "cap.TestAMessageIsSentOrCancelled", "integration/delivery.TestC066ManyDueAtOnce"},
		storage: with(stored("append/delay", "append/due-at", "claim/delayed", "operate/cancel-race"),
			shown("integration/delivery.TestNoDelayedMessageIsEarlyAfterAKill"), shown("storage/postgres.TestDatabasesClockDecides", "integration/delivery.TestC071ClockSkew"), shown("storage/mysql.TestTimestampsComeFromTheServer")),
	}, {
		title:   "One callback for a failure",
		bus:     []string{"cap.TestExactlyOneCallbackForEachFailure", "cap.TestPendingCallbacksSurviveStop", "cap.TestAnOutageOfTheDatabaseRepeatsNoCallback", "internal/consumer.TestSlowCallbacksOfRowsWithoutSubscriptionAreAllMade", "internal/engine.TestCallbackThatKillsItsProcess", "internal/engine.TestCallbackCancelledByStopStaysPending"},
		storage: stored("settle/fail-callback", "takeover/callback-pending", "purge/callback-pending"),
	}}
}
