// Package admission decides how many inbox rows a subscription polls, keeps and releases in one
// instance. Its functions use only a snapshot: no clock, lock or storage.
package admission

import "time"

const (
	// horizon is how much work an instance keeps waiting for a subscription's workers.
	horizon = 500 * time.Millisecond
	// orderedHorizon is shorter, because a waiting row keeps its whole key from the other
	// instances.
	orderedHorizon = 75 * time.Millisecond
	// StallAfter is how long a subscription must complete nothing before that time counts
	// as the duration of its handler. A shorter gap may be a scheduling delay.
	StallAfter = 100 * time.Millisecond
	// earmarkedWindows limits Snapshot.Earmarked, as a multiple of the group's window.
	earmarkedWindows = 8
	// otherProbes is how many rows of additional versions the ordinary polls take behind an open breaker.
	otherProbes = 2
)

// Snapshot is the state of a subscription in this instance.
type Snapshot struct {
	Workers      int  // the most attempts that it can run at once; 0 while other subscriptions occupy its pool
	PoolSize     int  // the workers that it shares with other subscriptions
	BatchSize    int  // the most rows of one attempt; at least 1
	Window       int  // the most rows of one kind that it may have in flight
	Prefetch     int  // the most deliveries that its receivers hold; 0 unless its backlog may wait in the broker
	Ordered      bool // it handles rows with a key in order
	Limited      bool // it has a limit across instances, or its own workers
	BatchHandler bool // its handler takes a slice
	Capped       bool // it limits the workers of a tenant
	Probing      bool // its circuit breaker is open

	Rows       int           // that wait for a worker, plus as many as its running workers can hold
	BusyOthers int           // other subscriptions that use its pool now
	Stalled    time.Duration // for this long, it has run attempts without completing one
	Mean       time.Duration // of its recent attempts
	Measured   bool          // Mean is known

	Fresh         int  // rows in flight that came from the transport
	Polled, Keyed int  // rows in flight that came from a poll, without a key and with one
	OtherVersions int  // those of Polled and Keyed that belong to additional versions
	Turns         int  // those of Polled and Keyed that use TurnCapacity
	Earmarked     int  // owned rows with a key that wait in the table
	Behind        bool // unowned rows without a key wait in the table

	WaitingBytes    int64 // of the rows that wait for a worker
	Bytes, MaxBytes int64 // of the headers and bodies that its pool has, and may have, in flight
}

// capacity is what a subscription has, and should have, in this instance.
type capacity struct {
	load     int  // rows that run or wait for a worker
	running  int  // the most rows that can run
	ahead    int  // how many more are expected to start within the horizon
	measured bool // ahead comes from observed attempts
	slow     bool // the workers need longer than the horizon for the group's window
}

func (c capacity) total() int { return c.running + c.ahead }

func (c capacity) free() int { return max(0, c.total()-c.load) }

// capacity is that of the ordinary polls and the receiver.
func (s Snapshot) capacity() capacity {
	c := s.estimate()
	c.load = max(0, c.load-min(s.Turns, 2*c.total()))
	return c
}

func (s Snapshot) estimate() capacity {
	if s.Probing { // it needs only the next probe, and another instance may be able to handle the rest
		return capacity{load: max(0, s.Rows-s.OtherVersions), running: min(1, s.Workers), measured: true, slow: true}
	}
	c, cost := capacity{load: max(0, s.Rows-s.OtherVersions), running: s.Workers * s.BatchSize, measured: s.Measured}, s.Mean
	if s.Stalled >= StallAfter && !s.leavesToBroker() {
		cost = max(cost, s.Stalled)
		c.measured = true
	}
	span := horizon
	if s.Ordered {
		span = orderedHorizon
	}
	// Busy subscriptions divide the pool's workers among themselves.
	workerTime := min(span*time.Duration(s.Workers), span*time.Duration(s.PoolSize)/time.Duration(s.BusyOthers+1))
	c.ahead = int(min(workerTime/max(cost/time.Duration(s.BatchSize), 1), time.Duration(s.Window)))
	c.slow = c.total() < s.Window
	if s.waitsLong() { // it must never keep the receiver waiting
		c.slow = true
		c.ahead = min(c.ahead, s.Window/2)
	}
	if c.slow && s.BatchHandler { // a free worker takes what waits, however little
		c.ahead = (c.ahead + s.BatchSize - 1) / s.BatchSize * s.BatchSize
	}
	return c
}

// lowOnBytes reports that slow subscriptions must leave the rest of the memory to the others.
func (s Snapshot) lowOnBytes() bool { return s.Bytes > s.MaxBytes/2 }

// waitsLong reports whether rows may wait for long although the group has a free worker.
func (s Snapshot) waitsLong() bool { return s.Limited || s.Capped }

// OutOfBytes reports that no more rows fit into memory. A subscription whose rows may wait for long
// keeps only about two of the largest batches ready.
func (s Snapshot) OutOfBytes() bool {
	return s.Bytes > s.MaxBytes || s.waitsLong() && s.WaitingBytes > s.MaxBytes/4
}

func (s Snapshot) windowLeft(inFlight int) int { return max(0, s.Window-inFlight) }

// Poller describes who polls.
type Poller struct {
	Keyed        bool // it polls for rows with a key
	OtherVersion bool // it polls for rows of an additional version
}

// Poll returns how many rows a poll may take. It leaves to other instances what cannot start soon.
func (s Snapshot) Poll(p Poller) int {
	inFlight := s.Polled
	if p.Keyed {
		inFlight = s.Keyed
	}
	inFlight = max(0, inFlight-s.Turns)
	c, most := s.capacity(), s.windowLeft(inFlight)
	switch {
	case s.OutOfBytes(), !p.Keyed && most < s.Window/4:
		return 0
	case p.OtherVersion && s.Probing:
		return min(max(0, otherProbes*c.total()-s.OtherVersions), most)
	case p.OtherVersion: // free capacity does not wake this poller, so it takes several horizons
		return min(max(0, 4*c.total()-s.OtherVersions), most)
	case !c.measured:
		c.ahead = c.running
	case !c.slow:
		return most
	case s.leavesToBroker(): // received rows may always fill the capacity, and must not keep retries waiting
		c.load = inFlight
	case s.lowOnBytes():
		c.ahead = 0
	}
	partial := s.BatchHandler && c.ahead-c.free() < s.BatchSize // the next batch is not full
	if c.free() < c.ahead/2 && inFlight > 0 && !partial {
		return 0 // wait until a poll is worth its statements
	}
	return min(c.free(), most)
}

// TurnCapacity returns how many rows may be in flight that were fetched from behind a backlog, in
// addition to the others.
func (s Snapshot) TurnCapacity() int {
	c := s.estimate()
	switch {
	case s.Bytes > s.MaxBytes:
		return 0
	case !c.measured || s.lowOnBytes():
		return c.running
	}
	return min(c.total(), max(c.running, s.Window/2))
}

// Crowded reports whether due rows may be waiting in the table for capacity.
func (s Snapshot) Crowded() bool {
	c := s.estimate()
	return s.Behind || c.load >= c.running || s.OutOfBytes()
}

// ReceiverWaits reports whether the receiver waits before it stores more rows. A short wait for
// a fast subscription is cheaper than a second write per row. One window can be handled while
// the outcomes of another are recorded.
func (s Snapshot) ReceiverWaits() bool {
	if s.leavesToBroker() {
		return s.OutOfBytes() || s.Fresh >= 2*min(s.Window, s.capacity().total())
	}
	return !s.waitsLong() && s.OutOfBytes() || s.Fresh >= 2*s.Window && !s.capacity().slow
}

// Keep returns how many of the received rows this instance may store as its own, without a key
// and with one. It stores the others unowned.
func (s Snapshot) Keep(received int) (unkeyed, keyed int) {
	c := s.capacity()
	if s.waitsLong() && s.OutOfBytes() {
		return 0, 0
	}
	if !c.slow || s.leavesToBroker() {
		return received, max(0, earmarkedWindows*s.Window-s.Earmarked)
	}
	if s.lowOnBytes() {
		c.ahead = 0
	}
	if !s.Behind { // otherwise the older rows go first
		unkeyed = min(c.free(), s.windowLeft(s.Fresh))
	}
	return unkeyed, max(0, c.free()-s.Earmarked)
}

// Waiting reports whether the instance owns rows for which it has no worker yet.
func (s Snapshot) Waiting() bool {
	c := s.capacity()
	return c.load > c.running || s.Earmarked > 0
}

// ProbeSurplus reports whether more rows of additional versions wait behind an open breaker than its probes need.
// Release covers the bus's own version.
func (s Snapshot) ProbeSurplus() bool {
	// The polls for rows with and without a key may fill the same capacity at once.
	return s.Probing && s.OtherVersions > otherProbes+s.Turns+1
}

// WorkersLimitPolls reports whether more workers would make the polls larger, and so raise the rate even if
// the workers are idle between polls.
func (s Snapshot) WorkersLimitPolls() bool {
	return !s.Capped && s.estimate().total() < s.Window/2
}

// Release returns how many rows that wait for a worker are to become unowned, because the handler
// has turned out to be slow. If earmarked is true, so are all earmarked rows.
func (s Snapshot) Release() (queued int, earmarked bool) {
	c := s.capacity()
	if s.OutOfBytes() {
		c.ahead = 0
	}
	if !c.slow || s.leavesToBroker() || c.load+s.Earmarked <= c.total()+c.ahead { // the margin absorbs changes of the estimate
		return 0, false
	}
	return max(0, c.load-c.total()), true
}
