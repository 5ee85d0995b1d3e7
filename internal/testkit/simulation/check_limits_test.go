package simulation

import "slices"

// checkLimits verifies the batch size, the rate and both concurrency limits.
func (w *world) checkLimits(s *subscription) {
	calls := w.calls[s] // in the order of their starts
	var running []*call
	for i, c := range calls {
		if len(c.entries) > s.size {
			w.violate(limitExceeded, "%v: %v exceeds the batch size", s, c)
		}
		if s.rate > 0 && i >= s.rate && c.start-calls[i-s.rate].start < s.rateInterval {
			w.violate(limitExceeded, "%v: %d calls start from %v to %v", s, s.rate+1, calls[i-s.rate].start, c.start)
		}
		running = append(slices.DeleteFunc(running, func(other *call) bool { return other.end <= c.start }), c)
		if s.globalConcurrency > 0 && len(running) > s.globalConcurrency || s.sequential && len(running) > 1 && w.keptItsPlace(running) {
			w.violate(limitExceeded, "%v: %d calls run at %v", s, len(running), c.start)
		}
		if local := filter(running, func(other *call) bool { return other.process == c.process }); len(local) > w.workersAt(s, c.start) {
			w.violate(limitExceeded, "%v: %d calls run on instance %d at %v", s, len(local), c.process.instance, c.start)
		}
	}
}
