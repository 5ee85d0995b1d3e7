package torture

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
)

// attempt is one beginning of it.
type attempt struct {
	life  *life
	began int64
	ended int64 // 0: it has not told
}

// over is when it can have done nothing more.
func (a attempt) over() int64 {
	for _, at := range []int64{a.ended, a.life.Killed} {
		if at > 0 {
			return at
		}
	}
	return math.MaxInt64
}

// by reports whether something had come upon the process by then.
func by(moment, at int64) bool { return moment > 0 && moment <= at }

// notes reads what the processes have noted: attempts, and callbacks, which are
// begun again for the same reasons.
func (j *judging) notes() {
	for i := range j.f.Lives {
		l := &j.f.Lives[i]
		leases := map[string]int64{} // their ends, by box
		for _, line := range l.Lines {
			moment, line, _ := strings.Cut(line, " ")
			at, err := strconv.ParseInt(moment, 10, 64)
			if err != nil {
				j.v.add(ended, "%s has noted %q", l.Name, line)
			}
			l.lived(leases, at)
			what, about, _ := strings.Cut(line, " ")
			switch what {
			case "run":
				j.runs[about] = append(j.runs[about], attempt{life: l, began: at})
			case "callback":
				j.runs[line] = append(j.runs[line], attempt{life: l, began: at})
			case "fail":
				j.failures[about] = true
				j.end(about, l, at)
			case "end":
				j.end(about, l, at)
			case "void": // it could not begin: no attempt
				j.void(about, l)
			case wrongTenant:
				j.v.add(phantom, "%s", about)
			case "cancel":
				j.asked[about] = true
			case "cancelled":
				j.gone[about] = true
			case "rejoin": // it had lost its lease before it noticed
				l.Disturbed = 1
			case "lease":
				box, end, _ := strings.Cut(about, " ")
				leases[box], _ = strconv.ParseInt(end, 10, 64)
			}
		}
		l.lived(leases, l.Killed)
	}
	for about, runs := range j.runs {
		slices.SortFunc(runs, func(a, b attempt) int { return cmp.Compare(a.began, b.began) })
		j.again(about, runs)
	}
	j.lines()
}

// lived: a process that was there at a moment is disturbed from the end of a lease on
// that it had not renewed by then.
func (l *life) lived(leases map[string]int64, at int64) {
	for _, end := range leases {
		if at > end && (l.Disturbed == 0 || end < l.Disturbed) {
			l.Disturbed = end
		}
	}
}

// cancelled: of a message that was taken back nothing may be seen. Where the
// answer is not known, its row tells.
func (j *judging) cancelled() {
	there := map[string]bool{}
	for _, r := range j.f.Rows {
		if r.Box == "published" && r.Topic == taken {
			there[r.ID] = true
		}
	}
	for _, p := range j.f.Placed {
		if p.Topic == taken && (j.gone[p.ID] || j.asked[p.ID] && !there[p.ID]) {
			delete(j.placed, taken+" "+p.ID)
		}
	}
}

// end notes when the last run of a process ended.
func (j *judging) end(about string, l *life, at int64) {
	for i, r := range slices.Backward(j.runs[about]) {
		if r.life == l {
			j.runs[about][i].ended = cmp.Or(r.ended, at)
			return
		}
	}
}

// void takes back a run.
func (j *judging) void(about string, l *life) {
	for i, r := range slices.Backward(j.runs[about]) {
		if r.life == l {
			j.runs[about] = slices.Delete(j.runs[about], i, i+1)
			return
		}
	}
}

// again: an attempt is begun again after the process that began it was killed, or
// when one of them was disturbed.
func (j *judging) again(about string, runs []attempt) {
	for n, r := range runs {
		if by(r.life.Disturbed, r.began) {
			continue
		}
		for _, before := range runs[:n] {
			if !by(before.life.Disturbed, r.began) && !by(before.life.Killed, r.began) {
				j.v.add(miscounted, "attempt %s was begun by %s, and %d us later by %s", about, before.life.Name, r.began-before.began, r.life.Name)
				return
			}
		}
	}
}

// lines: the messages of a key are handled one after another. Effects do not
// tell, since they have their numbers before they are committed.
func (j *judging) lines() {
	type run struct {
		attempt

		n int
	}
	keys := map[string][]run{}
	for about, runs := range j.runs {
		words := strings.Fields(about)
		if len(words) != 4 || words[1] != turn && words[1] != inLine {
			continue
		}
		p := j.placed[words[1]+" "+words[2]]
		key := words[1] + " " + p.K
		for _, r := range runs {
			keys[key] = append(keys[key], run{r, p.N})
		}
	}
	for key, runs := range keys {
		slices.SortFunc(runs, func(a, b run) int { return cmp.Compare(a.began, b.began) })
		var latest, highest run // of those that nothing excuses
		for i, r := range runs {
			if by(r.life.Disturbed, r.began) {
				continue
			}
			switch {
			case i == 0:
			case highest.life != nil && highest.n > r.n && !by(highest.life.Disturbed, r.began):
				j.v.add(inversion, "%s: %d was begun after %d", key, r.n, highest.n)
			case latest.life != nil && latest.n != r.n && latest.over() > r.began && !by(latest.life.Disturbed, r.began):
				j.v.add(inversion, "%s: %d was begun before %d had ended", key, r.n, latest.n)
			}
			if highest.life == nil || r.n > highest.n {
				highest = r
			}
			if latest.life == nil || r.over() > latest.over() {
				latest = r
			}
		}
	}
}
