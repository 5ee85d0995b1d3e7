package cli

import (
	"encoding/json"
	"testing"
)

func TestOnlyCommandsThatMustSucceedBlockASaga(t *testing.T) {
	t.Parallel()
	for fields, want := range map[string]bool{
		`"reply_to":"r","op":"compensate"`:                  true,
		`"reply_to":"r","op":"confirm"`:                     true,
		`"reply_to":"r","op":"cancel"`:                      true,
		`"reply_to":"r","op":"action","must_succeed":true`:  true,
		`"reply_to":"r","op":"action"`:                      false,
		`"reply_to":"r","op":"resolve","must_succeed":true`: false,
		`"outcome":"succeeded","op":"compensate"`:           false,
	} {
		var c sagaCommand
		if err := json.Unmarshal([]byte(`{"saga":"s","id":"1","run":"2","step":"a",`+fields+`}`), &c); err != nil || c.blocksSaga() != want {
			t.Errorf("%s: got %t, %v", fields, !want, err)
		}
	}
}
