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
	"go.yaml.in/yaml/v3"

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

func TestEnvconfigAllocatesNothingInOptions(t *testing.T) {
	t.Setenv("SHOP_FAILEDRETRYINTERVAL", "30s")
	var got gocap.Options
	if err := envconfig.Process("shop", &got); err != nil || !reflect.DeepEqual(got, gocap.Options{FailedRetryInterval: 30 * time.Second}) {
		t.Errorf("got %+v, %v", got, err)
	}
}
