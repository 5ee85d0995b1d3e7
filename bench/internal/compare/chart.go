package compare

import (
	"errors"
	"fmt"
	"html"
	"os"
	"slices"
	"strings"
)

// writeChart draws the throughput of the main stages on PostgreSQL and RabbitMQ as an SVG bar chart.
func (r *results) writeChart(file string) error {
	const width, left, longest, line = 720, 220, 420, 20
	var body strings.Builder
	y := 0
	for _, panel := range []struct{ stage, title string }{
		{"consume", "RabbitMQ through the inbox to a handler"},
		{"whole way", "Eight publishers to handlers"},
	} {
		bars := slices.DeleteFunc(slices.Clone(r.list), func(e entry) bool {
			return e.Stage != panel.stage || e.Storage != "postgres" || e.Transport != "rabbitmq quorum" || e.Payload != 256
		})
		most := 0.0
		for _, e := range bars {
			most = max(most, e.Rate)
		}
		if most == 0 {
			continue
		}
		y += line + 10
		fmt.Fprintf(&body, "<text x='12' y='%d' font-weight='bold'>%s, messages/s</text>\n", y, panel.title)
		for _, e := range bars {
			name, color := e.Variant, "#b4bcc6"
			if name == raw {
				name, color = "hand-written baseline", "#57606a"
			} else if strings.HasPrefix(name, "gocap") {
				color = "#0969da"
			}
			y += line
			length := int(longest * e.Rate / most)
			fmt.Fprintf(&body, "<text x='%d' y='%d' text-anchor='end'>%s</text>", left-8, y, html.EscapeString(name))
			fmt.Fprintf(&body, "<rect x='%d' y='%d' width='%d' height='14' fill='%s'/>", left, y-12, length, color)
			fmt.Fprintf(&body, "<text x='%d' y='%d'>%.0f</text>\n", left+length+6, y, e.Rate)
		}
	}
	if y == 0 {
		return errors.New("no results to draw; measure consume or whole with PostgreSQL, quorum queues and 256-byte bodies")
	}
	return os.WriteFile(file, fmt.Appendf(nil, "<svg xmlns='http://www.w3.org/2000/svg' width='%d' height='%d' font-family='sans-serif' font-size='13'>\n"+ //nolint:gosec // the chart is public
		"<rect width='100%%' height='100%%' fill='white'/>\n%s</svg>\n", width, y+line, body.String()), 0o644)
}
