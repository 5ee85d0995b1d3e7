package condition

import "testing"

func TestDecode(t *testing.T) {
	t.Parallel()
	ship, shipEU := Subject{"shop", "ship"}, Subject{"shop-eu", "ship"}
	for text, want := range map[string]Note{
		"something else": {},
		string(Backlog) + ": subscription ship of group shop-eu takes 1s": {Kind: Backlog, Headed: true, Subject: shipEU, OfSubscription: true},
		"group shop was paused by ann":                                    {Kind: Paused, Subject: Subject{Group: "shop"}},
		"subscription gone of group old has no instance":                  {OfSubscription: true},

		"the last 20 attempts of subscription ship of group shop have all failed: subscription ship of group shop-eu was paused by ann": {
			Kind: AllFailed, Subject: ship, OfSubscription: true,
		},
	} {
		if got := Decode(text, []Subject{ship, shipEU}); got != want {
			t.Errorf("%q is read as %+v, want %+v", text, got, want)
		}
	}
}
