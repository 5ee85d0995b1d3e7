package saga

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

const simTimeout = time.Minute

type simData struct{ ID, Receipt, Padding string }

// laterData is simData after a release that has added a field without raising Version.
type laterData struct{ ID, Receipt, Padding, Currency string }

// release is a deployed build of the coordinating service.
type release struct {
	coordinators map[string]func() (simNode, error) // by topic
	nodes        map[string]simNode
	start        func(id, padding string) error
	signal       func(id, step string) error
	version      int
}

func (s *simulation) newest() *release { return s.releases[len(s.releases)-1] }

func (s *simulation) setUp() {
	s.coordinator = s.newService("coordinator")
	for i := range s.banks {
		s.banks[i] = s.newService(fmt.Sprint("bank ", i))
		s.banks[i].participant = newSimParticipant(s.banks[i].bus, s.work)
	}
	var err error
	s.operator, err = operator.New(s.coordinator.store, operator.Config{AuditRetention: -1})
	s.must(err)
	// The instances report no definitions, so nothing keeps two of one version from running together.
	s.must(metadata.Open[operator.Instance](s.coordinator.store, metadata.Instances).Put(s.ctx, "all", operator.Instance{Version: "v1"}, 0))
	s.deploy(s.firstRelease(1, nil))
	s.start()
}

func (s *simulation) firstRelease(version int, earlier *release) *release {
	return newRelease(s, version, earlier, func(id, padding string) simData { return simData{ID: id, Padding: padding} },
		func(d simData) string { return d.ID }, func(d *simData, receipt string) { d.Receipt = receipt })
}

func (s *simulation) laterRelease(version int, earlier *release) *release {
	return newRelease(s, version, earlier, func(id, padding string) laterData { return laterData{ID: id, Padding: padding} },
		func(d laterData) string { return d.ID }, func(d *laterData, receipt string) { d.Receipt = receipt })
}

// newRelease keeps the coordinators of the earlier release's other versions.
func newRelease[D any](s *simulation, version int, earlier *release, data func(id, padding string) D, id func(D) string, keep func(*D, string)) *release {
	def := Definition[D]{Name: simName, Version: version, FinishedTopic: "finished", AttentionAfter: 10 * time.Minute, Retention: s.retention}
	topic := func(name string) string {
		if s.modes[name] == "" {
			s.modes[name] = works
		}
		return name
	}
	for i := range s.shape {
		kind, name := s.kind(i), stepName(i)
		step := Step[D]{Name: name, Action: Call(topic("do-"+name), id, keep), Timeout: simTimeout, WithPrevious: s.shape[i] != kind, PointOfNoReturn: kind == 'p'}
		if kind != 'f' && kind != 'p' {
			step.Compensate = Send(topic("undo-"+name), id)
		}
		if kind == 'c' {
			step.Confirm = Send(topic("confirm-"+name), id)
		}
		def.Steps = append(def.Steps, simStep(kind, step))
	}
	bus := s.coordinator.bus
	r := &release{version: version, coordinators: map[string]func() (simNode, error){}}
	if earlier != nil {
		maps.Copy(r.coordinators, earlier.coordinators)
	}
	r.coordinators[def.replyTopic()] = func() (simNode, error) { return newSimCoordinator(s.ctx, bus, def) }
	r.start = func(id, padding string) error {
		_, err := def.Start(s.ctx, bus, cap.NoTx, id, data(id, padding))
		return err
	}
	r.signal = func(id, step string) error { return simSignal(s.ctx, bus, def, id, step) }
	return r
}

// boot starts an instance, and returns the error that refuses it.
func (r *release) boot() error {
	nodes := map[string]simNode{}
	for _, topic := range slices.Sorted(maps.Keys(r.coordinators)) {
		node, err := r.coordinators[topic]()
		if err != nil {
			return err
		}
		nodes[topic] = node
	}
	r.nodes = nodes
	return nil
}

func (s *simulation) deploy(r *release) (started bool) {
	if started = r.boot() == nil; started {
		s.releases = append(s.releases, r)
	}
	return started
}

// rollOut starts a new release beside the running one, or stops the older of two.
func (s *simulation) rollOut() {
	switch old := s.newest(); {
	case s.coordinator.state == stopped:
	case len(s.releases) > 1:
		s.finishRollout()
	case s.chance(50) && s.deploy(s.laterRelease(old.version+1, old)):
		s.logf("a new version starts")
		s.seen["new version"]++
	case old.version == 1 && s.deploy(s.laterRelease(1, old)):
		s.logf("a release with another field starts")
		s.seen["added field"]++
	}
}

func (s *simulation) finishRollout() {
	s.logf("the rollout ends")
	s.releases = []*release{s.newest()}
}

// restartCoordinators also ends a rollout, since only the newest release is started.
func (s *simulation) restartCoordinators() {
	s.finishRollout()
	if err := s.newest().boot(); err != nil {
		s.violation("the deployed release does not start", "%v", err)
	}
}

func (s *simulation) start() {
	a := &account{id: fmt.Sprint(len(s.sagas)), refusedBy: -1, books: make([]book, len(s.shape)), replied: map[string]time.Time{}, halted: map[string]bool{}}
	if s.chance(35) {
		a.refusedBy = len(s.shape) - 1 - s.random.IntN(2)
	}
	for i := range s.shape {
		if s.kind(i) == 'd' {
			a.books[i].done = 1
		}
	}
	padding := ""
	if s.chance(5) {
		padding = strings.Repeat("x", 3<<10)
	}
	s.sleep(time.Millisecond) // sagas are listed by their start, and within a millisecond by chance
	s.logf("saga %s starts", a.id)
	s.sagas = append(s.sagas, a)
	s.must(pick(s, s.releases).start(a.id, padding))
	s.relay(s.coordinator)
}

func (s *simulation) poll() {
	if s.enqueue(); s.coordinator.state == stopped {
		return
	}
	r := pick(s, s.releases)
	for _, topic := range slices.Sorted(maps.Keys(r.nodes)) {
		if err := r.nodes[topic].background(s.ctx, topic); err != nil {
			s.violation("poll fails", "%v", err)
		}
	}
	if len(s.relay(s.coordinator)) > 0 {
		s.checkTimeouts()
	}
}

// intervene aborts a saga or signals it. A signal stands for a payment, so it is the step's effect.
func (s *simulation) intervene() {
	a := pick(s, s.sagas)
	if _, err := s.operator.Saga(s.ctx, simName, a.id); err != nil {
		return
	}
	if !strings.Contains(s.shape, "w") || s.chance(20) {
		if s.chance(40) && s.abort(a.id) {
			s.logf("saga %s is aborted", a.id)
			a.aborted = true
			s.seen["abort"]++
		}
		return
	}
	for i := range s.shape {
		if s.kind(i) == 'w' && s.retention > day { // a signal must come before its saga is deleted
			s.logf("saga %s gets the signal %s", a.id, stepName(i))
			a.books[i].done = 1
			s.seen["signal"]++
			s.signal(a.id, stepName(i))
		}
	}
	s.relay(s.coordinator)
}

// operate repairs a saga in a way that the manual calls safe. While sagas are kept long enough
// to raise a conflict, it sometimes does a command's work although the command may still run.
func (s *simulation) operate() {
	stuck := s.list(NeedsAttention)
	if len(stuck) == 0 {
		return
	}
	saga := pick(s, stuck)
	a := s.account(saga.ID)
	resolve := func(step, what string) {
		s.logf("operator: saga %s, step %s: %s", a.id, step, what)
		s.seen[what]++
		_, err := s.operator.ResolveSaga(s.ctx, simName, a.id, step, what)
		s.must(err)
	}
	for i, step := range saga.Steps {
		call, b := step.InFlight(), &a.books[i]
		if call == nil || !call.Stuck {
			continue
		}
		byHand := func() {
			if n := b.of(call.Op); *n == 0 && (call.Op != sagastate.Compensate || b.done > 0) {
				*n = 1
			}
		}
		retry := func() {
			s.logf("operator: saga %s: retry", a.id)
			s.seen["retry"]++
			_, err := s.operator.RetrySaga(s.ctx, simName, a.id)
			s.must(err)
		}
		expired := strings.Contains(call.Error, "Retention")
		switch {
		case simHasRun(call) && s.chance(70):
			resolve(step.Name, "resolved after a run")
		case simHasRun(call):
			retry()
		case call.Op == sagastate.Cancel && expired && b.done > 0:
			b.undone = 1
			resolve(step.Name, "resolved after expiry")
		case call.Op == sagastate.Cancel && b.done == 0 && (expired || s.chance(50)):
			resolve(step.Name, "resolved as without effect")
		case expired:
			byHand()
			resolve(step.Name, "resolved after expiry")
		case call.Op != sagastate.Cancel && simHalted(call) && s.chance(40):
			byHand()
			resolve(step.Name, "by hand")
		case call.Op != sagastate.Cancel && s.retention > day && simReckless && *b.of(call.Op) == 0 && s.chance(30):
			byHand()
			resolve(step.Name, "by hand without a reply")
		default:
			retry()
		}
		return
	}
	s.correct(a, saga)
}

// correct resolves a conflict after balancing its step's books.
func (s *simulation) correct(a *account, saga *sagastate.Saga) {
	step := simConflicts(saga)[0]
	b, before := &a.books[stepNumber(step)], a.books[stepNumber(step)]
	b.done, b.undone, b.confirmed = min(b.done, 1), min(b.undone, 1), min(b.confirmed, 1)
	if calls := saga.Steps[stepNumber(step)].Calls; *b == before && saga.Reason != "" && (s.kind(stepNumber(step)) == 'w' || calls[len(calls)-1].Op == sagastate.Cancel) {
		b.undone = b.done
	}
	s.logf("operator: saga %s, step %s: corrects %+v to %+v", a.id, step, before, *b)
	s.seen["conflict"]++
	_, err := s.operator.ResolveSaga(s.ctx, simName, a.id, step, "corrected")
	s.must(err)
}
