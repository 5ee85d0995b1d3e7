package cap

import (
	"slices"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
)

// otherVersion is this bus as an owner of rows of another version
// (Options.AlsoVersions), in one box.
type otherVersion struct {
	box     storage.Box
	renewer *engine.Renewer
	retry   *processor.NeedRetry
	order   *processor.Order
}

// makeOtherVersions makes the renewers. They join when they can: instances of the other
// version that send elsewhere may live for long yet.
func (b *Bus) makeOtherVersions(e *engines) {
	for _, version := range b.opts.AlsoVersions {
		for box, main := range map[storage.Box]*engine.Renewer{storage.Outbox: e.sending, storage.Inbox: e.handling} {
			k := engine.NewRenewer(b.opts.Storage, b.instance(box, version), b.opts.Logger)
			k.Share(main.Pulse())
			k.Patient()
			e.others = append(e.others, &otherVersion{box: box, renewer: k})
		}
	}
}

// instance describes this bus as an owner of rows of a version.
func (b *Bus) instance(box storage.Box, version string) storage.Instance {
	t := b.opts.Transport.Traits()
	return storage.Instance{Box: box, Version: version, Lease: b.opts.FallbackWindow, Transport: t.Name, Destination: t.Destination}
}

// feedOtherVersions makes what finds the rows of the other versions.
func (b *Bus) feedOtherVersions(e *engines) {
	o, inbox := b.opts, consumer.OtherVersions{Consumer: e.consumer}
	for _, a := range e.others {
		cfg := processor.NeedRetryConfig{
			Hand: e.consumer.Hand(), Taker: inbox, Log: b.log,
			PollInterval: o.PollInterval, BatchSize: o.BatchSize, MaxBytes: engine.PollBytes(o.MaxInFlightBytes), Locked: o.UseStorageLock,
		}
		keys := processor.OrderConfig{
			Hand: cfg.Hand, Taker: keyTaker{e.consumer, inbox.KeyRoom}, Log: b.log,
			PollInterval: o.PollInterval, BatchSize: o.BatchSize, MaxBytes: engine.PollBytes(o.MaxInFlightBytes),
		}
		onKeys := e.consumer.OnAlsoKeys
		if a.box == storage.Outbox {
			cfg.Hand, cfg.Taker = e.dispatcher.Hand(), e.dispatcher
			keys.Hand, keys.Taker, onKeys = cfg.Hand, e.dispatcher, e.dispatcher.OnAlsoKeys
		}
		a.retry, a.order = processor.NewAlso(cfg, a.renewer), processor.NewAlsoOrder(keys, a.renewer)
		onKeys(a.order)
	}
}

// otherRenewers are those of other versions in a box.
func (e *engines) otherRenewers(box storage.Box) []*engine.Renewer {
	var ks []*engine.Renewer
	for _, a := range e.others {
		if a.box == box {
			ks = append(ks, a.renewer)
		}
	}
	return ks
}

// allRenewers are those of the bus's own version and of others; one that is not made
// yet is nil.
func (e *engines) allRenewers() []*engine.Renewer {
	return slices.Concat([]*engine.Renewer{e.sending, e.handling}, e.otherRenewers(storage.Outbox), e.otherRenewers(storage.Inbox))
}
