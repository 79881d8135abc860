//! The apps that come with kvorum.

mod aggregate;
mod grep;
mod sort;
mod text;
mod top;

use crate::app::App;
use crate::input::format::Format;
use crate::table::query::Operation;

#[must_use]
pub fn built_in() -> Vec<App> {
    let mut apps = of_text();
    apps.extend(of_numbers());
    apps.extend(of_tables());
    for app in &mut apps {
        app.built_in = true;
    }
    apps
}

fn of_text() -> Vec<App> {
    let wc = "how often each word occurs; a word is a run of letters";
    let grep = "lines that match a pattern, after FILE:OFFSET";
    let pattern = "a regular expression, with the syntax of Rust's regex crate";
    let indexer = "words: how many files have them, and which";
    let sort = "all lines in the order of their bytes";
    let distinct = "each line once, in order";
    vec![
        App::new("wc", wc, text::words, aggregate::sum)
            .needing_text(|_| true)
            .combine(aggregate::sum),
        App::new("indexer", indexer, text::index, text::files)
            .needing_text(|_| true)
            .combine(text::distinct_files),
        App::new("grep", grep, grep::matches, grep::all)
            .needing_text(grep::needs_text)
            .param("pattern", pattern)
            .in_order(),
        App::new("sort", sort, sort::keys, sort::repeated).in_order(),
        App::new("distinct", distinct, sort::keys, sort::distinct)
            .combine(sort::distinct_pairs)
            .in_order(),
    ]
}

fn of_numbers() -> Vec<App> {
    let sum = "the exact sum of numbers by key";
    let (min, max) = ("the smallest number by key", "the largest number by key");
    let top = "the keys with the largest numbers, largest first";
    vec![
        App::new(
            "count",
            "how many records by key",
            aggregate::count,
            aggregate::sum,
        )
        .combine(aggregate::sum)
        .format(Format::Kv),
        App::new("sum", sum, aggregate::terms, aggregate::sum)
            .skipping_nulls()
            .combine(aggregate::sum)
            .format(Format::Kv),
        App::new("min", min, aggregate::bounds, aggregate::min)
            .skipping_nulls()
            .combine(aggregate::min)
            .format(Format::Kv),
        App::new("max", max, aggregate::bounds, aggregate::max)
            .skipping_nulls()
            .combine(aggregate::max)
            .format(Format::Kv),
        App::new("top-k", top, top::candidates, top::top)
            .skipping_nulls()
            .param("k", "how many (10)")
            .format(Format::Kv)
            .reducers(1),
    ]
}

fn of_tables() -> Vec<App> {
    let group = "counts, sums and more by named columns: --by city --sum amount";
    let join = "the rows of two inputs that agree in named columns: --on id";
    vec![
        App::on_tables("group", group, Operation::Group),
        App::on_tables("join", join, Operation::Join),
    ]
}
