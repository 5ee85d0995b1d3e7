package torture

import (
	"cmp"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

// The safeguards that an instance can have switched off.
const (
	whole          = "" // none is: nothing is found
	publishOutside = "publish outside the transaction"
	settleAnyhow   = "settle whoever owns the row"
	ackFirst       = "ack before the inbox has it"
	lostIsStored   = "an answer that does not come is a yes"
	noConfirms     = "sent is stored"
	noDedupe       = "no message is known"
	twoHands       = "a look forgets what is in hand"
	settleApart    = "settle apart from the effect"
	failuresForgot = "failures are not counted"
	noHeartbeat    = "no heartbeat"
	noTakeover     = "no takeover"
	noKeys         = "keys are dropped"
	noDelays       = "delays are dropped"
	takeFromLiving = "rows of the living are taken"
	failureIsDone  = "an attempt that has failed is written as done"
	answerApart    = "a handler's publish outside its transaction"
	keptShort      = "kept for a minute"
	callbackForgot = "a callback is not noted"
	callbackUnowed = "a callback is not owed"
	cancelSaid     = "a cancel does nothing"
)

// broken is a build without one safeguard, and what the checker must find then.
type broken struct {
	name  string
	finds string
	size  size
}

func brokenBuilds() []broken {
	kills := size{kills: 8}
	return []broken{
		{whole, "", size{kills: 12, freezes: 4, faults: 4}},
		{publishOutside, phantom, size{kills: 2}},
		{settleAnyhow, finalLeft, size{freezes: 5}},
		{ackFirst, loss, kills},
		{lostIsStored, loss, size{kills: 1, faults: 10}},
		{noConfirms, loss, kills},
		{noDedupe, twice, size{kills: 12}},
		{twoHands, miscounted, size{kills: 1}},
		{settleApart, twice, kills},
		{failuresForgot, miscounted, size{kills: 1}},
		{noHeartbeat, miscounted, size{kills: 4}},
		{noTakeover, stuck, kills},
		{noKeys, inversion, size{kills: 2}},
		{noDelays, early, size{kills: 2}},
		{takeFromLiving, miscounted, kills},
		{failureIsDone, loss, size{kills: 2}},
		{answerApart, phantom, size{kills: 2}},
		{keptShort, finalLeft, size{kills: 1}},
		{callbackForgot, miscounted, size{kills: 1}},
		{callbackUnowed, loss, size{kills: 16}},
		{cancelSaid, phantom, size{kills: 2}},
	}
}

// TestBroken: without a safeguard the checker finds what it is there against. With
// GOCAP_TORTURE_BROKEN=all, or the name of one, all are tried, or that one;
// otherwise two that chance has picked.
func TestBroken(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	builds := brokenBuilds()
	seed := fromEnv(t, "GOCAP_TORTURE_SEED", time.Now().UnixNano())
	which := cmp.Or(os.Getenv("GOCAP_TORTURE_BROKEN"), "some")
	if which == "some" {
		rng := rand.New(rand.NewPCG(uint64(seed), 4)) //nolint:gosec // repeatable on purpose
		rng.Shuffle(len(builds), func(i, k int) { builds[i], builds[k] = builds[k], builds[i] })
		builds = builds[:2]
	}
	for _, b := range builds {
		if which != "some" && which != "all" && which != cmp.Or(b.name, "whole") {
			continue
		}
		t.Run(cmp.Or(b.name, "whole"), func(t *testing.T) {
			t.Parallel()
			findsIt(t, b, seed)
		})
	}
}

// findsIt gives chance a few tries to hit where the safeguard is missed.
func findsIt(t *testing.T, b broken, seed int64) {
	t.Helper()
	all := role{publishes: true, runs: true, handles: true}
	o := ordeal{
		pair: "postgres+rabbitmq", size: b.size, broken: b.name, roles: []role{all, all, all},
		rest: 12 * time.Second, pause: 80 * time.Millisecond, slow: 60 * time.Millisecond, long: true,
	}
	if b.name == whole {
		o.rest = patience
	}
	for n := range int64(12) {
		o.seed = seed + n
		v, r := run(t, o)
		t.Logf("GOCAP_TORTURE_SEED=%d: %d kills, %v; %d messages\n%s", o.seed, r.Kills, r.Faults, r.Messages, v)
		if b.name == whole {
			if len(v) > 0 {
				t.Error("nothing is broken")
			}
			return
		}
		if len(v[b.finds]) > 0 {
			t.Log(v[b.finds][0])
			return
		}
	}
	t.Errorf("without the safeguard, the checker has not found: %s", b.finds)
}
