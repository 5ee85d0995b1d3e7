package gormstore

import "context"

// checkDurability refuses the settings that inspectServer has found, if they let a crash undo a commit.
func (s *Store) checkDurability() error {
	if err := s.d.CheckDurability(); err != nil && !s.cfg.AllowLoss {
		return err
	}
	s.foundDurable.Store(true)
	return nil
}

// checkDurabilityToPublish is for a process that publishes without Start. Like Start, it decides once, so that
// a later change of the server fails no request.
func (s *Store) checkDurabilityToPublish(ctx context.Context) error {
	if s.foundDurable.Load() || s.cfg.AllowLoss || !s.caps.MayLoseCommits {
		return nil
	}
	if !s.prepared.Load() && !s.askedToPublish.Swap(true) {
		const inspect task = "inspect"
		if s.exhausted() || s.database().Single() { // the answer needs the caller's connection
			s.background.start(inspect, s.inspectServer) //nolint:contextcheck // the task outlives the call
		} else {
			_ = s.background.run(ctx, inspect, s.inspectServer) // the insert reports a server that is down
		}
	}
	if !s.prepared.Load() {
		return nil
	}
	return s.checkDurability()
}
