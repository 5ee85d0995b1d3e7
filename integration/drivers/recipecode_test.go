package drivers

import (
	"context"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"

	"github.com/capbus/gocap/cap"
)

// This file is the Go code of docs/recipes.md.

type ReportRule struct {
	ID, Cron, TimeZone string
	Reported           int64 `gorm:"->;default:0"` // Save does not write it
}

type ReportDue struct {
	RuleID string
	At     time.Time
}

// setReportTimer is also called in each transaction that saves a rule, after saving it.
func setReportTimer(ctx context.Context, bus *cap.Bus, tx *gorm.DB, rule ReportRule, after time.Time) error {
	next, err := cap.NextOccurrence(cap.Schedule{Cron: rule.Cron, TimeZone: rule.TimeZone}, after)
	if err != nil {
		return err
	}
	return bus.Publish(ctx, tx, "report.timer", ReportDue{rule.ID, next}, cap.WithTimer("report/"+rule.ID), cap.WithDueAt(next))
}

func onReportTimer(ctx context.Context, tx *gorm.DB, due ReportDue) error {
	var rule ReportRule
	found := tx.Clauses(clause.Locking{Strength: "UPDATE"}).Find(&rule, "id = ?", due.RuleID)
	if found.Error != nil || found.RowsAffected == 0 {
		return found.Error // a deleted rule ends its schedule
	}
	if due.At.Unix() > rule.Reported { // saving a rule as it becomes due repeats its timer
		if err := tx.Exec("UPDATE report_rules SET reported = ? WHERE id = ?", due.At.Unix(), rule.ID).Error; err != nil {
			return err
		}
		if err := cap.Publish(ctx, tx, "report.due", due); err != nil {
			return err
		}
	}
	after := time.Now()
	if after.Before(due.At) { // this clock is behind the database's
		after = due.At
	}
	return setReportTimer(ctx, cap.BusFromContext(ctx), tx, rule, after)
}

func onPartDone(ctx context.Context, tx *gorm.DB, exportID string) error {
	if err := tx.Exec("UPDATE exports SET remaining = remaining - 1 WHERE id = ?", exportID).Error; err != nil {
		return err
	}
	var remaining int
	err := tx.Raw("SELECT remaining FROM exports WHERE id = ?", exportID).Row().Scan(&remaining)
	if err != nil || remaining != 0 {
		return err
	}
	return cap.Publish(ctx, tx, "export.done", exportID)
}
