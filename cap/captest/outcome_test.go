package captest_test

import (
	"flag"
	"os"
	"regexp"
	"testing"
)

// outcome runs a test inside an example, and returns PASS or FAIL. The test needs the example's name,
// or the flag -run that has selected the example would exclude it.
func outcome(example string, test func(*testing.T)) string {
	discard, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = discard.Close() }()
	// With -failfast, no test would run after one that is meant to fail.
	failfast := flag.Lookup("test.failfast").Value
	defer func(before string) { _ = failfast.Set(before) }(failfast.String())
	_ = failfast.Set("false")
	stdout := os.Stdout
	defer func() { os.Stdout = stdout }()
	os.Stdout = discard              // the test's report is no part of the example's output
	readOnly := func(t *testing.T) { //nolint:thelper // it stands for a test
		t.Setenv("GOCAP_CONTRACT", "") // a test that is meant to fail must not rewrite its contract
		test(t)
	}
	if testing.RunTests(regexp.MatchString, []testing.InternalTest{{Name: example, F: readOnly}}) {
		return "PASS"
	}
	return "FAIL"
}
