package torture

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

func (s sqlShop) dump(ctx context.Context, dir string) error {
	db := s.store.DB().WithContext(ctx)
	for _, table := range []string{"placed", "effects", "tries", "turns", "cap_published", "cap_received", "cap_instances"} {
		rows, err := db.Raw("SELECT * FROM " + table).Rows()
		if err != nil {
			return err
		}
		var text strings.Builder
		names, err := rows.Columns()
		if err != nil {
			return err
		}
		text.WriteString(strings.Join(names, "\t") + "\n")
		for rows.Next() {
			cells, to := make([]any, len(names)), make([]any, len(names))
			for i := range cells {
				to[i] = &cells[i]
			}
			if err := rows.Scan(to...); err != nil {
				return err
			}
			for i, c := range cells {
				if i > 0 {
					text.WriteByte('\t')
				}
				switch c := c.(type) {
				case []byte:
					fmt.Fprintf(&text, "%q", c)
				case time.Time:
					text.WriteString(c.UTC().Format("15:04:05.000000"))
				default:
					fmt.Fprint(&text, c)
				}
			}
			text.WriteByte('\n')
		}
		if err := rows.Err(); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, table+".tsv"), []byte(text.String()), 0o600); err != nil {
			return err
		}
	}
	return nil
}
