package mysql_test

import (
	"context"
	"strings"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
)

// storesEscapedBytes puts every possible first byte of a character before each byte that the driver escapes.
func storesEscapedBytes(t *testing.T, s *gormstore.Store) {
	t.Helper()
	must(t, s.Migrate(t.Context()))
	storesBody(t, s, []byte(`{"name":"张"}`))
	storesBody(t, s, []byte(`{"name":"张三丰's"}`))
	var body []byte
	for first := byte(0xff); first >= 0x80; first-- {
		for _, escaped := range []byte("'\"\\\x00\n") {
			body = append(body, first, escaped)
		}
	}
	storesBody(t, s, body)
}

func TestBodiesAreIntactInMultibyteCharacterSets(t *testing.T) {
	t.Parallel()
	for _, params := range []string{
		"charset=gbk", "charset=big5", "charset=sjis", "charset=cp932",
		"charset=gb18030,GBK", // MariaDB lacks the first
		"collation=gbk_chinese_ci",
		"character_set_client=gbk&character_set_connection=gbk", // the driver does not notice these
	} {
		t.Run(params, func(t *testing.T) {
			t.Parallel()
			storesEscapedBytes(t, open(t, dsn(t, newDatabase(t, ""), params)))
		})
	}
	t.Run("BeforeConnect", func(t *testing.T) {
		t.Parallel()
		storesEscapedBytes(t, open(t, dsn(t, newDatabase(t, "")), func(c *mysql.Config) {
			c.BeforeConnect = func(_ context.Context, c *mysqldriver.Config) error { return c.Apply(mysqldriver.Charset("gbk", "")) }
		}))
	})
}

func TestSessionThatConvertsValuesIsRefused(t *testing.T) {
	t.Parallel()
	_, err := mysql.Open(dsn(t, newDatabase(t, ""), "character_set_client=gbk"), mysql.Config{})
	if err == nil || !strings.Contains(err.Error(), "converts values from gbk") {
		t.Errorf("Open returned %v", err)
	}
}
