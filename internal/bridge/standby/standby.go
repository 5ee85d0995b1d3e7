// Package standby lets a storage tell the bus that a failover could still undo what it has read.
package standby

import "errors"

// ErrUnconfirmed accompanies storage.ErrDuplicate if the transaction will wait for the standby. The duplicate is certain once the transaction has committed.
var ErrUnconfirmed = errors.New("the standby may lack the existing row")
