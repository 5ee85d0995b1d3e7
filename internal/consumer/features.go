package consumer

import "github.com/capbus/gocap/storage"

// features holds the optional interfaces of the storage. Those that it lacks are nil.
type features struct {
	operator    storage.Operator
	subscribers storage.SubscriberLister
	inspector   storage.SubscriptionInspector
	received    storage.ReceivedFinder
	metadata    storage.Metadata
	settler     storage.BatchSettler
	isolator    storage.Isolator
	expirer     storage.TxExpirer
}

func featuresOf(s storage.Storage) (f features) {
	f.operator, _ = storage.As[storage.Operator](s)
	f.subscribers, _ = storage.As[storage.SubscriberLister](s)
	f.inspector, _ = storage.As[storage.SubscriptionInspector](s)
	f.received, _ = storage.As[storage.ReceivedFinder](s)
	f.metadata, _ = storage.As[storage.Metadata](s)
	f.settler, _ = storage.As[storage.BatchSettler](s)
	f.isolator, _ = storage.As[storage.Isolator](s)
	f.expirer, _ = storage.As[storage.TxExpirer](s)
	return f
}
