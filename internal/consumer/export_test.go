package consumer

// Counters returns the sums of all counters of rows in flight, by name. It omits those that are zero.
func Counters(c *Consumer) map[string]int64 {
	sums := map[string]int64{}
	for _, rt := range c.queues {
		l := &rt.load
		for name, n := range map[string]int64{
			"fresh": l.fresh.Load(), "polled": l.polled.Load(), "keyed": l.keyed.Load(), "other versions": l.otherVersions.Load(),
			"total fresh": l.total.fresh.Load(), "total bytes": l.total.bytes.Load(),
		} {
			if n != 0 {
				sums[name] += n
			}
		}
	}
	return sums
}
