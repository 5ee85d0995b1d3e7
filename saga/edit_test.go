package saga_test

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
)

func TestAnOperatorCannotEditASagasMessage(t *testing.T) {
	t.Parallel()
	body, err := json.Marshal(saga.Info{}) // every command, reply and signal embeds it
	if err != nil {
		t.Fatal(err)
	}
	m := operator.Message{Box: "received", State: operator.Failed, Body: body}
	if err := m.CheckEditable(); !errors.Is(err, operator.ErrNotEditable) {
		t.Errorf("CheckEditable returns %v", err)
	}
}
