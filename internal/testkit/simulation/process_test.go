package simulation

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// release is the program that new processes run.
type release struct {
	without *subscription      // nil if it has all subscriptions
	moved   *subscription      // It has OwnWorkers in addition, and Unordered if it orders no keys. It may be nil.
	change  subscriptionChange // of the subscription named changingName

	handlesAll *subscription // It lacks LatestOnly. It may be nil.

	expiresFailures bool // It has FailedMessageExpiredAfter.
	skipsTicks      bool // Its schedule lacks CatchUp.
}

// process is one life of an instance. A goroutine cannot be killed, so a killed process is cut off
// from the database and the broker, and nothing that it does afterwards is recorded.
type process struct {
	*world

	instance    int
	release     release
	bus         *cap.Bus
	dead        atomic.Bool
	stopping    chan struct{}
	requestStop func()
	replaced    chan struct{} // closed when its successor has started

	// world.mu guards these fields.
	started     bool
	startedAt   time.Duration
	stoppedAt   time.Duration // when it was killed, or told to stop
	downtime    time.Duration // until its successor starts
	ended       time.Duration
	owners      []int64 // its owner IDs
	failedCalls []failedCall
	broadcasts  []time.Duration // when those that it has handled were published
	missedAt    time.Duration   // when it was last told of missed ones
	instant     time.Duration   // of its latest database call
	callsAtOnce int             // at that instant
}

// supervise runs the processes of an instance, one after another.
func (w *world) supervise(ctx context.Context, instance int) {
	restarted := func() {}
	for {
		p := w.newProcess(instance)
		if p == nil {
			return
		}
		p.start(ctx)
		restarted()
		<-p.stopping
		w.locked(func() { p.stoppedAt = w.now() })
		end := w.disturb(restart)
		restarted = func() {
			end()
			close(p.replaced)
		}
		p.stop(ctx)
		var downtime time.Duration
		w.locked(func() { downtime, p.ended = p.downtime, min(p.ended, w.now()) })
		time.Sleep(downtime)
	}
}

// newProcess returns nil at the end of the run.
func (w *world) newProcess(instance int) *process {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closing {
		return nil
	}
	p := &process{world: w, instance: instance, release: w.releases[instance], ended: never, stoppedAt: never, stopping: make(chan struct{}), replaced: make(chan struct{})}
	p.requestStop = sync.OnceFunc(func() { close(p.stopping) })
	var err error
	if p.bus, err = cap.New(p.options()); err != nil {
		panic(fmt.Sprintf("seed %d draws illegal options: %v", w.seed, err))
	}
	w.current[instance] = p
	return p
}

func (p *process) options() cap.Options {
	opts := cap.Options{
		Storage:                 p.database(),
		Transport:               connection{p},
		Registry:                &subscribe.Registry{},
		Middleware:              p.buildMiddleware(p.middleware),
		Logger:                  p.logger(),
		HandleTrace:             &subscribe.Trace{Handle: p.recordVisit, Expired: p.recordExpiry},
		FailedThresholdCallback: p.recordCallback,
		DefaultGroupName:        defaultGroup,
		FailedRetryCount:        defaultAttempts,
		FailedRetryInterval:     retryInterval,
		ImmediateRetries:        p.immediateRetries,
		FallbackWindow:          p.lease,
		PollInterval:            pollInterval,
		UnhandledAfter:          unhandledAfter,
		StopTimeout:             stopTimeout,
		UseStorageLock:          p.storageLock,
		Concurrency:             p.workers,
		ConsumerCount:           p.consumerCount,
		KeyRun:                  p.keyRun,
		OrderPerTopic:           p.release != release{}, // it comes and goes with other changes, and must alter nothing here
		MaxInFlightBytes:        p.maxInFlightBytes,
		MaxInboxBacklog:         p.maxInboxBacklog,
		EngineConnections:       p.engineConnections,
	}
	if p.longStop.length > 0 {
		opts.CollectorCleaningInterval = cleaningInterval
	}
	if p.release.expiresFailures {
		opts.FailedMessageExpiredAfter = failureRetention
	}
	if p.deletesSent {
		opts.SucceedMessageExpiredAfter = -1
	}
	if p.keepOnlyIDs {
		opts.KeepOnlyIDsFor = 7 * 24 * time.Hour
	}
	if p.schedules {
		opts.Timers, opts.Schedules = true, []cap.Schedule{p.tickSchedule()}
	}
	if p.optionalResults {
		setOptionalTopics(&opts, resultTopic, draftTopic)
		opts.ForeignTopics = []string{"#"} // it must not affect the messages of a bus
	}
	if p.tenantHeader {
		setTenantHeader(&opts)
	}
	for _, s := range p.subscriptions {
		if s == p.release.without {
			continue
		}
		for _, suffix := range s.topicSuffixes() {
			h := &handler{process: p, sub: s, topicSuffix: suffix}
			sub := h.inRelease(p.release, p.buildMiddleware(s.middleware))
			if s == p.release.moved {
				ownWorkers()(&sub)
				if !p.ordersKeys(s) {
					subscribe.Unordered()(&sub)
				}
			}
			opts.Subscriptions = append(opts.Subscriptions, sub)
		}
	}
	if p.audited != nil {
		opts.Subscriptions = append(opts.Subscriptions, auditSubscription(p.audited))
	}
	if change := p.release.change; p.changes && change != removed {
		opts.Subscriptions = append(opts.Subscriptions, p.changingSubscription(change))
	}
	if p.encrypts {
		opts.Encryption = p.cipher(p.keyOutage)
		opts.Subscriptions = append(opts.Subscriptions, p.outageSubscription())
	}
	if p.fanout {
		opts.Subscriptions = append(opts.Subscriptions, p.fanoutSubscriptions()...)
	}
	if p.deadlocks {
		opts.Subscriptions = append(opts.Subscriptions, p.counterSubscription())
	}
	if p.keyRetries {
		opts.FailedRetryInterval = 0
		opts.Subscriptions = append(opts.Subscriptions, p.retriedSubscription())
	}
	if p.killedStops {
		opts.Subscriptions = append(opts.Subscriptions, p.endlessSubscription())
	}
	if p.longJobs {
		opts.Subscriptions = append(opts.Subscriptions, p.jobSubscriptions()...)
	}
	return opts
}

// start repeats Start while the database is unavailable.
func (p *process) start(ctx context.Context) {
	for begun := p.now(); !p.dead.Load(); time.Sleep(time.Second) {
		err := p.bus.Start(ctx)
		if err == nil {
			p.tracef("instance %d has started", p.instance)
			p.locked(func() { p.started, p.startedAt, p.lives = true, p.now(), append(p.lives, p) })
			return
		}
		if p.now()-begun > stuckAfter {
			p.expectNoError("start", err)
			return
		}
	}
}

func (p *process) stop(ctx context.Context) {
	if p.dead.Load() {
		ended, cancel := context.WithCancel(ctx)
		cancel()
		p.running.Go(func() { _ = p.bus.Stop(ended) }) // This only ends its goroutines.
		return
	}
	begun := p.now()
	err := p.bus.Stop(ctx)
	p.tracef("instance %d has stopped: %v", p.instance, err)
	if took := p.now() - begun; took > stopTimeout+time.Second/2 {
		p.violate(uncleanStop, "Stop of instance %d took %v", p.instance, took)
	}
	if err != nil {
		p.locked(func() { p.interruptions = append(p.interruptions, interruption{period{begun, p.now()}, p.instance}) })
	}
}

// die kills the process. The caller holds world.mu.
func (p *process) die(downtime time.Duration) {
	p.tracef("instance %d is killed", p.instance)
	p.dead.Store(true)
	p.downtime, p.ended = downtime, p.now()
	moment := period{p.ended, p.ended}
	p.disturbances = append(p.disturbances, &disturbance{moment, crash})
	p.interruptions = append(p.interruptions, interruption{moment, p.instance})
	p.requestStop()
}

// kill kills the processes that these instances are running, and returns them.
func (w *world) kill(instances []int, downtime time.Duration) (killed []*process) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, i := range instances {
		if p := w.current[i]; p.ended == never {
			p.die(downtime)
			killed = append(killed, p)
		}
	}
	return killed
}

// deploy replaces the processes one after another.
func (w *world) deploy(r release, downtime time.Duration) {
	for i := range w.instances {
		w.replace(i, r, downtime)
	}
}

// replace stops the process of an instance, and waits until its successor has started.
func (w *world) replace(instance int, r release, downtime time.Duration) {
	var p *process
	w.locked(func() {
		p = w.current[instance]
		w.releases[instance], p.downtime = r, downtime
	})
	p.requestStop()
	<-p.replaced
}
