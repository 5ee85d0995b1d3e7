// Package foreign tests messages of other producers: AMQP properties, reused ids and CloudEvents.
package foreign

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }
