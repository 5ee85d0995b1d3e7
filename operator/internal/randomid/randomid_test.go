package randomid

import (
	"math/rand/v2"
	"strings"
	"testing"
)

func TestNamesAreNoIDs(t *testing.T) {
	t.Parallel()
	for name := range strings.FieldsSeq(`fk_OrderItems fk_CustOrdHdrTbl IX_Orders_CustomerID app_OrderLineItems XMLHttpRequest getHTTPResponse
		err_CvcCheckFailed err_ZipCheckFailed db_LockMaxQuota
		ProductSKUByID DingDanXiangQing java.lang.NullPointerException ECONNREFUSED DEADLINE_EXCEEDED Unauthenticated ____________`) {
		if In(name) {
			t.Errorf("%s counts as an id", name)
		}
	}
}

func TestNearlyAllRandomIDsAreRecognized(t *testing.T) {
	t.Parallel()
	const letters, samples = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ", 10_000
	for _, c := range []struct {
		prefix          string
		length, mayMiss int
	}{{"cus_", 14, 50}, {"pi_", 24, 50}, {"", 20, 150}} {
		random := rand.New(rand.NewPCG(1, 1)) //nolint:gosec // repeatable samples
		missed := 0
		for range samples {
			id := []byte(c.prefix)
			for range c.length {
				id = append(id, letters[random.IntN(len(letters))])
			}
			if !In(string(id)) {
				missed++
			}
		}
		t.Logf("%q and %d letters: %d of %d are missed", c.prefix, c.length, missed, samples)
		if missed > c.mayMiss {
			t.Errorf("that is more than %d", c.mayMiss)
		}
	}
}
