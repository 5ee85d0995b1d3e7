package archtest

func guarantees() []guarantee {
	return append([]guarantee{{
		title: "No loss",
		bus:   []string{"cap.TestPublishBeforeStartAndAfterStopIsSentByTheNextStart", "cap.TestEveryGroupGetsWhatWasPublishedWhileTheBrokerWasAway", "subscribe.TestWhatCannotBeStoredIsNotAcked"},
		storage: [4]proof{
			shown("integration.TestKilledAtRandomMoments", "integration.TestC024KilledBeforeItIsSettled/sqlite away", "integration.TestC121KilledInAHandler"),
			shown("integration.TestSwarm/postgres", "integration.TestC024KilledBeforeItIsSettled/postgres away", "integration.TestPostgresRestartsUnderLoad"),
			shown("integration.TestSwarm/mariadb", "integration.TestC024KilledBeforeItIsSettled/mariadb away", "integration.TestMariaDBRestartsUnderLoad"),
			shown("storage/memstore.TestIndexesHoldThroughRandomWork"),
		},
		carrier: with(carried("what was acked does not come again", "another consumer gets what a lost one had in hand"),
			shown("transport/memqueue.TestStoredMeansAckedByEveryGroup", "transport/memqueue.TestNothingStoredIsLostUnderFaults", "integration.TestKilledAtRandomMoments"),
			shown("transport/rabbitmq.TestFaults/broker killed", "integration.TestC073SentMeansConfirmed", "integration.TestC073BrokerRestarts", "integration.TestBrokerRetryLosesNothing"),
			shown("integration/watermill.TestBrokerDiesAndComesBack"),
			shown("integration/sqlqueue.TestAKilledConsumer", "integration/sqlqueue.TestDatabaseRestarts", "integration/sqlqueue.TestTablesThatWereSetBack"),
		),
	}, {
		title: "No phantom",
		bus:   []string{"cap.TestOnlyCommittedMessagesLeave", "cap.TestConcurrentTransactionsDoNotMix", "integration.TestC001PhantomPublish"},
		storage: with(stored("tx/invisible", "tx/rollback"),
			shown("integration.TestTransactions/sqlite", "storage/sqlite.TestNoRowInATransactionThatSQLiteHasRolledBack"),
			shown("integration.TestTransactions/postgres"),
			shown("integration.TestTransactions/mariadb", "storage/mysql.TestPublishAfterADeadlock"),
			shown(),
		),
		carrier: [4]proof{
			shown("integration.TestMatrix/sqlite+memqueue"), shown("integration.TestMatrix/memstore+rabbitmq", "integration.TestRabbitMQ"),
			shown("integration.TestMatrix/mariadb+watermill-amqp"), shown("integration.TestMatrix/postgres+sqlqueue", "integration.TestMatrix/mariadb+sqlqueue-mariadb"),
		},
	}, {
		title: "Duplicates are dropped",
		bus:   []string{"processor.TestEachSendHasTheSameMessage", "integration.TestRepeatedDeliveries", "subscribe.TestARepeatedMessageIsHandledOnce", "subscribe.TestARepeatedMessageInOneBatchIsHandledOnce"},
		storage: with(stored("accept/dedup", "accept/concurrent", "accept/bytes"),
			shown("integration.TestC022CutWhileSending/sqlite"), shown("integration.TestC022CutWhileSending/postgres"), shown("integration.TestC022CutWhileSending/mariadb")),
		carrier: with(carried("the same id may be sent twice", "headers arrive as they were"),
			shown(), shown("transport/rabbitmq.TestReadsWhatCAPSends"), shown("transport/wmadapter.TestOneUUIDForManyMessages"), shown("integration/sqlqueue.TestPublish")),
	}, {
		title: "One effect",
		bus:   []string{"subscribe.TestEffectAndSuccessAreOne", "subscribe.TestACommitWhoseOutcomeIsUnknownHasItsEffectOnce", "cap.TestPublishInAHandlerCommitsWithItsSuccess", "cap.TestAnswerAndSuccessAreOne", "integration/tracking.TestOneEffectOfManyProcesses"},
		storage: with(stored("inboxtx/commit", "inboxtx/lost", "race/tx-or-takeover"),
			shown("integration.TestAHandlersTransaction/sqlite", "integration.TestALostLeaseTakesAllBack/sqlite"),
			shown("integration.TestAHandlersTransaction/postgres", "integration.TestALostLeaseTakesAllBack/postgres", "storage/postgres.TestAHandlerThatEndsItsTransaction"),
			shown("integration.TestAHandlersTransaction/mariadb", "integration.TestALostLeaseTakesAllBack/mariadb", "storage/mysql.TestSettleAfterADeadlock"),
		),
		carrier: [4]proof{
			shown("integration.TestC133HandlerInTransaction"), shown("integration.TestSwarm", "integration.TestRabbitMQ"),
			shown("integration.TestMatrix/mariadb+watermill-amqp"), shown("integration.TestMatrix/postgres+sqlqueue", "integration.TestMatrix/mariadb+sqlqueue-mariadb"),
		},
	}, {
		title: "Order of a key",
		bus:   []string{"cap.TestKeysAreHandledInOrderThroughFailures", "cap.TestOrderOverInstances", "cap.TestAKeyThatWaitsHoldsUpNoOther", "cap.TestOrderedNeedsATransportThatCan"},
		storage: with(stored("heads/first", "heads/order-of-accept"),
			shown("integration/ordering.TestNoInversionOnSQLite", "integration.TestC026Order/sqlite"),
			shown("integration/ordering.TestNoInversionOnPostgres", "integration.TestC026Order/postgres", "integration.TestC110LateCommit/postgres"),
			shown("integration.TestC026Order/mariadb", "integration.TestC110LateCommit/mariadb")),
		carrier: with(carried("an ordered group delivers to one receiver", "the next receiver goes on in order"),
			shown(), shown(),
			proof{never: "`Ordered` is refused: Watermill does not tell whether there is one receiver"}, shown("integration/sqlqueue.TestAKilledConsumerOfAnOrderedGroup")),
	}, {
		title: "Takeover in time",
		bus:   []string{"processor.TestRowsOfADeadInstanceAreTakenOverInTime", "integration.TestC048LongHandler", "integration.TestC019ClockStepsBack", "cap.TestASendThatNeverReturnsLeavesTheRowsToOthers", "internal/engine.TestFiveDeathsAreTheEnd"},
		storage: with(stored("takeover/dead", "takeover/living", "takeover/shared"),
			shown("integration.TestKilledAtRandomMoments", "integration.TestC020TwoProcesses"),
			shown("integration.TestSwarm/postgres", "integration.TestMessageThatKillsItsProcess"),
			shown("integration.TestSwarm/mariadb"), proof{never: "it ends with its process: nobody is left to take over"}),
		carrier: with(carried("the next receiver gets what the last one had in hand"),
			shown(), shown("integration.TestSwarm"), shown("integration.TestMatrix/mariadb+watermill-amqp"), shown("integration/sqlqueue.TestAKilledConsumer")),
	}}, moreGuarantees()...)
}

func moreGuarantees() []guarantee {
	return []guarantee{{
		title: "Terminal states are permanent",
		bus:   []string{"integration.TestC039FinalStatesStay", "cap.TestAnOutcomeThatIsStoredTwiceIsCountedOnce", "cap.TestARequeueOfEveryState", "internal/engine.TestALeaseExpiresByTheClockBeforeItsTimerFires"},
		storage: with(stored("final/succeeded", "final/failed", "settle/not-owned", "race/settle-or-takeover"),
			shown(), shown("integration.TestFrozenPastItsLease/postgres"), shown("integration.TestFrozenPastItsLease/mariadb")),
	}, {
		title: "Counted attempts",
		bus:   []string{"processor.TestOutcomesOfASend", "processor.TestBrokerAwayCostsNoAttempt", "subscribe.TestAShutdownIsNoAttempt", "subscribe.TestALostLeaseIsNoAttempt", "processor.TestALostLeaseIsNoAttempt", "integration.TestC044RestartsAreNoFailures", "internal/engine.TestAStopChargesNothingThoughAHandlerDoesNotReturn"},
		storage: with(stored("settle/retry", "settle/twice", "claim/release", "takeover/left"),
			shown("integration.TestStoppedUnderLoad/sqlite"), shown("integration.TestStoppedUnderLoad/postgres"), shown("integration.TestStoppedUnderLoad/mariadb")),
		carrier: [4]proof{
			shown("transport/memqueue.TestBusyGroupCostsNoAttempt", "transport/memqueue.TestDeclaredGroupWithoutReceiverCostsNoAttempt"),
			shown("transport/rabbitmq.TestFaults/connection cut", "transport/rabbitmq.TestClosedForCauseFindsTheCulprits", "integration.TestC077BrokerComesLater"),
			shown("transport/wmadapter.TestErrorsOfPublish", "transport/wmadapter.TestSlowFailuresCostNoAttempts"),
			shown("integration/sqlqueue.TestADatabaseThatIsAway"),
		},
	}, {
		title: "Clean stop",
		bus:   []string{"cap.TestStopReturnsInTimeWhateverAHandlerDoes", "cap.TestStopReturnsInTimeWhateverTheStorageDoes", "cap.TestStopWaitsForRunningHandlers", "cap.TestCommittedMessagesAreSentBeforeAJobEnds", "cap.TestStartAndStopUnderStress", "cap.TestTheBusStopsFirst", "integration.TestC169QuietStop"},
		storage: [4]proof{
			shown("integration.TestStoppedUnderLoad/sqlite", "storage/sqlite.TestCloseLeavesWhatNewWasGiven"), shown("integration.TestStoppedUnderLoad/postgres"),
			shown("integration.TestStoppedUnderLoad/mariadb"), shown("storage/memstore.TestNothingIsLeftBehind"),
		},
		carrier: with(carried("receive ends with its context", "a group goes on after a stop", "a send ends with its context"),
			shown(), shown("integration.TestC085StopWhileTheBrokerIsMute", "transport/rabbitmq.TestBrokerThatDoesNotAnswer"),
			shown("transport/wmadapter.TestWhatHangsIsBounded"), shown("integration/sqlqueue.TestADatabaseThatDoesNotAnswer")),
	}, {
		title: "No silent stall",
		bus:   []string{"cap.TestHealthReportsEveryFailingMethod", "cap.TestHealthReportsABacklogThatNothingPicksUp", "cap.TestHealthReportsHandlersThatHangOrKeepFailing"},
	}, {
		title: "No stall by dead connections",
		bus:   []string{"subscribe.TestADatabaseThatIsSilent", "cap.TestAStartThatGetsNoAnswerEnds"},
		storage: [4]proof{
			{never: "there is no connection that could die"},
			shown("integration.TestConnectionsThatAreForgotten", "integration.TestALeaseOutlivesItsConnections", "internal/pgpool.TestForgottenConnections", "internal/pgpool.TestAConnectionThatIsNotAnswered", "storage/postgres.TestASessionWithoutAClientEnds"),
			shown("integration.TestConnectionsThatAreForgotten", "integration.TestALeaseOutlivesItsConnections", "internal/mysqlpool.TestForgottenConnections", "internal/mysqlpool.TestAConnectionThatIsNotAnswered", "internal/mysqlpool.TestEndsWithoutAnswer", "storage/mysql.TestASessionWithoutAClientEnds"),
			{never: "there is no connection that could die"},
		},
		carrier: [4]proof{
			{never: "there is no connection that could die"},
			shown("transport/rabbitmq.TestBrokerThatDoesNotAnswer"),
			shown("transport/wmadapter.TestWhatHangsIsBounded"),
			shown("integration/sqlqueue.TestNoAnswerToACommit", "integration/sqlqueue.TestADatabaseThatDoesNotAnswer"),
		},
	}, {
		title: "The committer waits for no broker",
		bus:   []string{"cap.TestPublishDoesNotNeedTheBroker", "cap.TestABrokerThatIsAwayDoesNotFailTheStart", "cap.TestPublishWhileStoppingLosesNothing"},
		storage: [4]proof{
			shown("integration.TestC028NoTransactionWhileSending/sqlite"), shown("integration.TestC028NoTransactionWhileSending/postgres"),
			shown("integration.TestC028NoTransactionWhileSending/mariadb"), shown("cap.TestPublishDoesNotNeedTheBroker"),
		},
		carrier: [4]proof{
			shown("cap.TestPublishDoesNotNeedTheBroker"), shown("integration.TestC077BrokerComesLater"),
			shown("integration/watermill.TestBrokerDiesAndComesBack"), shown("integration/sqlqueue.TestADatabaseThatIsAway"),
		},
	}, {
		title: "Bounded memory and logs",
		bus:   []string{"subscribe.TestBytesInHandAreBounded", "subscribe.TestOneMessageOfManySubscriptionsIsStored", "subscribe.TestReceivingPausesWhileTheWorkersAreFull", "processor.TestLargeBodiesAreBounded", "processor.TestErrorsArePaced", "internal/engine.TestErrorsOfTheDatabaseAreLoggedSeldom", "integration.TestC178LargeBodies", "integration.TestHostileMessages/memqueue"},
		storage: with(stored("limits/bytes", "limits/takeover-bytes"),
			shown(), shown("storage/postgres.TestHistoryCostsALookNothing"), shown("storage/mysql.TestLargeBodies"), shown("storage/memstore.TestMemoryGoesBackAfterPurge")),
		carrier: with(carried("the window bounds what is unanswered", "deliver blocks while the workers are full"),
			shown("integration.TestHostileMessages/memqueue"), shown("transport/rabbitmq.TestLargeBodiesMakeTheWindowSmaller", "integration.TestHostileMessages/rabbitmq", "integration.TestC084Prefetch"), shown(), shown("integration/sqlqueue.TestRowsGoWhenAllHaveThem")),
	}, {
		title: "One bad message holds up no other",
		bus:   []string{"subscribe.TestAMessageWhoseTopicCannotBeIsStoredAsFailed", "subscribe.TestWhatCannotBeDecodedFailsAtOnceWithItsBody", "processor.TestOneRefusedMessageOfABatchFailsAlone", "processor.TestUnroutableCostsNoAttempt", "integration.TestC028SlowTopic"},
		storage: with(stored("accept/any-bytes", "accept/long-id"),
			shown("storage/sqlite.TestOneBadRowDoesNotStallItsBatch"), shown("storage/postgres.TestContentComesBackAsItWas"), shown("storage/mysql.TestNamesThatDoNotFit")),
		carrier: with(carried("a name that cannot be sent harms no other message", "a message that is too large is refused alone"),
			shown("integration.TestC089ForeignMessages"), shown("integration.TestRabbitMQForeignMessages", "integration.TestC094OversizeOnRabbitMQ"),
			shown("transport/wmadapter.TestOneBadMessageFailsAlone"), shown("integration/sqlqueue.TestWhatCannotBeSent")),
	}, {
		title: "No secrets in logs",
		bus:   []string{"integration.TestC182NothingSecretInLogs", "internal/archtest.TestSQLIsMadeOfConstants", "transport.FuzzJSON"},
		storage: [4]proof{
			shown("integration.TestNoSecretInAnyText/sqlite", "storage/sqlite.FuzzFile"), shown("integration.TestNoSecretInAnyText/postgres", "storage/postgres.TestNoPasswordIsTold", "storage/postgres.FuzzDSN"),
			shown("integration.TestNoSecretInAnyText/mariadb", "storage/mysql.TestErrorsHideThePassword", "storage/mysql.FuzzDSN"), shown("integration.TestC182NothingSecretInLogs"),
		},
		carrier: [4]proof{
			shown("integration.TestC182NothingSecretInLogs"), shown("integration.TestNoSecretInAnyText/rabbitmq", "transport/rabbitmq.TestNoSecretGetsOut", "transport/rabbitmq.FuzzURL"),
			{never: "a module logs and returns what it likes"},
			shown("integration.TestNoSecretInAnyText/sqlqueue", "transport/sqlqueue/pgqueue.TestNothingShowsThePassword", "transport/sqlqueue/pgqueue.FuzzDSN", "transport/sqlqueue/mysqlqueue.FuzzDSN"),
		},
	}, {
		title: "Delays",
		bus:   []string{"cap.TestDelayedMessagesLeaveInTimeAndNotBefore", "cap.TestDelaysHoldAcrossARestart", "cap.TestAMessageIsSentOrCancelled", "integration.TestC066ManyDueAtOnce"},
		storage: with(stored("append/delay", "append/due-at", "claim/delayed", "operate/cancel-race"),
			shown("integration.TestNoDelayedMessageIsEarlyAfterAKill"), shown("storage/postgres.TestTheDatabasesClockDecides", "integration.TestC071ClockSkew"), shown("storage/mysql.TestMomentsAreThoseOfTheServer")),
	}, {
		title:   "One callback for a failure",
		bus:     []string{"cap.TestExactlyOneCallbackForEachFailure", "cap.TestCallbacksThatAreOwedOutliveAStop", "cap.TestAnOutageOfTheDatabaseRepeatsNoCallback", "subscribe.TestSlowCallbacksOfWhatNobodyServesAreAllMade", "internal/engine.TestCallbackThatKillsItsProcess", "internal/engine.TestCallbackThatAStopCutsIsStillOwed", "integration.TestC033OneCallback"},
		storage: stored("settle/fail-callback", "takeover/callback-owed", "purge/callback-owed"),
	}}
}
