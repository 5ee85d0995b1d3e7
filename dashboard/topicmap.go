package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/operator"
)

// The map has three columns: publishing services, topics and groups. Sizes are in pixels, and
// templates/map.html repeats them.
const (
	mapColumnWidth, mapColumnGap = 280, 150
	mapBoxHeight, mapRowHeight   = 44, 56
	mapLabelWidth                = 32 // in Latin letters
)

type mapPage struct {
	Topics       []operator.Topic
	Unsubscribed []string
	Boxes        []*mapBox
	Lines        []mapLine
	Height       int
	// Incomplete means that a service is unavailable, so a topic without subscribers may have some.
	Incomplete bool
}

// ViewHeight includes the headings of the columns.
func (p mapPage) ViewHeight() int { return p.Height + mapRowHeight/2 }

type mapBox struct {
	X, Y             int
	Name, Service    string // Name is empty for a service's outbox
	Link             string
	Failed, Retrying operator.Amount
	// Idle marks a topic without subscribers, or a group without a running instance.
	Idle, IsTopic bool

	parked    int   // included in Failed
	topicRows []int // of the topics that it is connected to
}

type mapLine struct {
	operator.Link

	from, to *mapBox
}

// Path returns the line's SVG path.
func (l mapLine) Path() string {
	x := l.from.X + mapColumnWidth
	y1 := l.from.Y + mapBoxHeight/2
	y2 := l.to.Y + mapBoxHeight/2
	return fmt.Sprintf("M%d %d C%d %d %d %d %d %d", x, y1, x+mapColumnGap/2, y1, x+mapColumnGap/2, y2, l.to.X, y2)
}

func (d *Dashboard) topicMap(ctx context.Context, r *request) error {
	topics, failed := r.scanners(ctx).Topics(ctx)
	if err := r.report(failed); err != nil {
		return err
	}
	p := drawMap(topics)
	p.Incomplete = len(failed) > 0
	return render(d, r, "map", p)
}

func drawMap(topics []operator.Topic) mapPage {
	p := mapPage{Topics: topics}
	var publishers, middle, groups []*mapBox
	for row, t := range byPublisher(topics) {
		topic := &mapBox{Name: t.Name, IsTopic: true, Idle: len(t.Subscribers) == 0, Link: fmt.Sprint("#topic-", slices.IndexFunc(topics, func(other operator.Topic) bool { return other.Name == t.Name }))}
		middle = append(middle, topic)
		if topic.Idle {
			p.Unsubscribed = append(p.Unsubscribed, t.Name)
		}
		for _, l := range t.Publishers {
			p.Lines = append(p.Lines, mapLine{l, connect(&publishers, l, row), topic})
		}
		for _, l := range t.Subscribers {
			p.Lines = append(p.Lines, mapLine{l, topic, connect(&groups, l, row)})
		}
	}
	p.Height = max(len(publishers), len(middle), len(groups)) * mapRowHeight
	for i, column := range [][]*mapBox{publishers, middle, groups} {
		slices.SortStableFunc(column, func(a, b *mapBox) int { return cmp.Compare(a.meanRow(), b.meanRow()) })
		for row, box := range column {
			box.X = i * (mapColumnWidth + mapColumnGap)
			box.Y = (2*row+1)*p.Height/(2*len(column)) - mapBoxHeight/2
		}
		p.Boxes = append(p.Boxes, column...)
	}
	return p
}

// byPublisher keeps the topics of a service together, so that few lines cross.
func byPublisher(topics []operator.Topic) []operator.Topic {
	first := func(t operator.Topic) string {
		if len(t.Publishers) == 0 {
			return ""
		}
		return t.Publishers[0].Service
	}
	return slices.SortedStableFunc(slices.Values(topics), func(a, b operator.Topic) int { return cmp.Compare(first(a), first(b)) })
}

// connect adds a link of the topic in a row to its box, which it may add to the column.
func connect(column *[]*mapBox, l operator.Link, row int) *mapBox {
	i := slices.IndexFunc(*column, func(b *mapBox) bool { return b.Service == l.Service && b.Name == l.Group })
	if i < 0 {
		i = len(*column)
		*column = append(*column, &mapBox{Name: l.Group, Service: l.Service, Idle: l.Group != ""})
	}
	b := (*column)[i]
	if l.Parked > b.parked { // each topic of a group repeats them
		b.Failed.Count += l.Parked - b.parked
		b.parked = l.Parked
	}
	b.Failed = b.Failed.Plus(l.Failed)
	b.Retrying = b.Retrying.Plus(l.Retrying)
	b.Idle = b.Idle && !l.Running
	b.topicRows = append(b.topicRows, row)
	l.Failed = b.Failed
	l.Retrying = b.Retrying
	b.Link = linkOf(l, "")
	return b
}

func (b *mapBox) meanRow() float64 {
	sum := 0
	for _, row := range b.topicRows {
		sum += row
	}
	return float64(sum) / float64(max(len(b.topicRows), 1))
}

// linkOf leads to the failures of an outbox or a group, or else to its messages.
func linkOf(l operator.Link, topic string) string {
	q := query{"service": {l.Service}, "group": {l.Group}, "topic": {topic}}
	if l.Group == "" {
		q["box"] = []string{operator.Published.String()}
	}
	switch {
	case l.Failed.Count+l.Parked > 0:
		return q.Link("failures")
	case l.Retrying.Count > 0:
		return q.Link("failures", "state", operator.Retrying.String())
	}
	return q.Link("messages")
}

// mapLabel shortens a name to the width of a box. SVG does not do that itself.
func mapLabel(name string) string {
	const firstWide = 0x2e80 // CJK characters take the room of two letters
	width := 0
	for i, r := range name {
		width++
		if r >= firstWide {
			width++
		}
		if width > mapLabelWidth {
			return name[:i] + "…"
		}
	}
	return name
}
