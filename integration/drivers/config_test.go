package drivers

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/kelseyhightower/envconfig"
	"github.com/spf13/viper"
	"go.yaml.in/yaml/v4"

	"github.com/capbus/gocap"
)

func TestOptionsLoadThroughConfigLibraries(t *testing.T) {
	t.Parallel()
	const asYAML = "\uFEFFcap:\r\n  failed_retry_count: 5\r\n  failedRetryInterval: 30s\r\n  also_versions: [v0]\r\n"
	const asJSON = `{"cap": {"FailedRetryCount": 5, "failed_retry_interval": "30s", "also_versions": ["v0"]}}`
	var fromYAML, fromJSON struct{ Cap gocap.Settings }
	v := viper.New()
	v.SetConfigType("yaml")
	if err := errors.Join(yaml.Unmarshal([]byte(asYAML), &fromYAML), json.Unmarshal([]byte(asJSON), &fromJSON), v.ReadConfig(strings.NewReader(asYAML))); err != nil {
		t.Fatal(err)
	}
	want := gocap.Options{FailedRetryCount: 5, FailedRetryInterval: 30 * time.Second, AlsoVersions: []string{"v0"}}
	for library, settings := range map[string]gocap.Settings{"yaml": fromYAML.Cap, "json": fromJSON.Cap, "viper": v.GetStringMap("cap")} {
		var got gocap.Options
		if err := got.Load(settings); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v", library, got, err)
		}
	}
}

func TestLoadFileReadsOrRefusesEveryLayout(t *testing.T) {
	t.Parallel()
	want := gocap.Options{FailedRetryCount: 5, AllowedReplyTopics: []string{}}
	marshalled, err := yaml.Marshal(map[string]any{"cap": gocap.Settings{"failed_retry_count": 5, "allowed_reply_topics": want.AllowedReplyTopics}})
	if err != nil {
		t.Fatal(err)
	}
	const indented = ":\n  failed_retry_count: 5\n  allowed_reply_topics: []\n"
	for _, file := range []string{"cap" + indented, "\uFEFFCap" + indented, "version: 3\nCAP" + indented, string(marshalled)} {
		var got gocap.Options
		if err := got.LoadFile([]byte(file), yaml.Unmarshal); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, %v", file, got, err)
		}
	}
	for file, problem := range map[string]string{
		"cap:\nfailed_retry_count: 5\n": "indent", "failed_retry_count: 5\n": "indent", "app:\n  cap:\n    batch_size: 5\n": "indent",
		"cap: 5\n": "section", "cap" + indented + "Cap" + indented: "remove one",
	} {
		if err := new(gocap.Options).LoadFile([]byte(file), yaml.Unmarshal); err == nil || !strings.Contains(err.Error(), problem) {
			t.Errorf("%q: got %v, want %q", file, err, problem)
		}
	}
}

func TestEnvconfigAllocatesNothingInOptions(t *testing.T) {
	t.Setenv("SHOP_FAILEDRETRYINTERVAL", "30s")
	var got gocap.Options
	if err := envconfig.Process("shop", &got); err != nil || !reflect.DeepEqual(got, gocap.Options{FailedRetryInterval: 30 * time.Second}) {
		t.Errorf("got %+v, %v", got, err)
	}
}
