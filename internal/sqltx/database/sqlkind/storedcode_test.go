package sqlkind

import "testing"

func bodies() map[string]bool {
	return map[string]bool{
		"DO reserve()": true,
		"IF NEW.n = 2 THEN do `reserve`(1); END IF":                             true,
		"BEGIN SET @a = 1; /* x */ DO 1 + other.round(2); END":                  true,
		"WHILE n > 0 DO DO reserve(); END WHILE":                                true,
		"DO (SELECT n FROM stock WHERE id = 1 FOR UPDATE)":                      true,
		"BEGIN DECLARE EXIT HANDLER FOR NOT FOUND, 1062 DO reserve(); END":      true,
		"BEGIN DECLARE EXIT HANDLER FOR 1062 WHILE n DO SET n = f(); END WHILE": false,
		"SET @result = reserve()":                                               false,
		"WHILE n > limit_of(1) DO SET n = reserve(); END WHILE":                 false,
		"FOR r IN (SELECT 1) DO SELECT reserve() INTO n FROM t; END FOR":        false,
		"BEGIN DO RELEASE_LOCK(CONCAT('a', NEW.n)); SET n = reserve(); END":     false,
		"BEGIN DO SLEEP(EXTRACT(SECOND FROM NOW())); DO 0; END":                 false,
		"BEGIN -- then do reserve()\n SET @a = '; DO reserve()'; /* do */ END":  false,
	}
}

func TestCanHideDeadlock(t *testing.T) {
	t.Parallel()
	for body, want := range bodies() {
		if CanHideDeadlock(body) != want {
			t.Errorf("%q: want %v", body, want)
		}
	}
}

func FuzzLeadingStatementKeepsAHiddenDeadlock(f *testing.F) {
	for body := range bodies() {
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body string) {
		if CanHideDeadlock(body) != CanHideDeadlock("DO 0; "+body) {
			t.Errorf("a harmless statement changes the result for %q", body)
		}
	})
}
