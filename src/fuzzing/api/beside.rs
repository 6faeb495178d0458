//! Calls of the script that open the volume from other processes. Whether an open may fail is judged by the stage.

use super::{ApiModel, Fallible, PageModel, check, check_view};
use crate::sim::Others;
use crate::{PageId, ReadError, View, Volume};
use arbitrary::Unstructured;

/// A reader shows all acknowledged commits at least, and an outcome that it reports never changes.
pub fn read_only(others: &Others, model: &mut ApiModel) -> Fallible<()> {
    let Ok(reader) = others.open_read_only() else { return Ok(()) };
    assert!(reader.settled() <= reader.visible());
    let mut certain = None;
    // The first state is not a commit of this process, and may be the empty volume.
    for (at, (commit, pages)) in model.states.iter().enumerate().skip(1) {
        match reader.outcome(*commit) {
            Some(true) => certain = Some(pages),
            Some(false) => assert!(at >= model.acknowledged, "a reader takes an acknowledged commit for lost"),
            None => (),
        }
        model.reported.extend(reader.outcome(*commit).map(|survives| (*commit, survives)));
    }
    if let Some(pages) = certain {
        check_view(&reader.view(), pages)?;
    }
    match content(&reader.view_visible()) {
        Ok(all) => {
            let shown = model.states[model.acknowledged - 1..].iter().any(|(_, pages)| *pages == all);
            assert!(shown, "a reader shows a state that never was");
        }
        // Records that are not settled may have no reachable copy.
        Err(ReadError::Lost { .. }) if reader.settled() < reader.visible() => (),
        Err(e) => return Err(e.into()),
    }
    Ok(())
}

fn content(view: &View) -> Result<PageModel, ReadError> {
    view.pages()?.into_iter().map(|id| Ok((id, view.read(id)?.to_vec()))).collect()
}

/// One writer takes over, or two at once. The script goes on with the youngest one, and the others acknowledge nothing.
pub fn take_over(u: &mut Unstructured<'_>, volume: &mut Volume, others: &Others, model: &mut ApiModel) -> Fallible<()> {
    let races = u.ratio(1, 2)?;
    let mut opened: Vec<Volume> =
        if races { others.race().into_iter().flatten().collect() } else { others.take_over().into_iter().collect() };
    opened.sort_by_key(|v| v.health().epoch);
    // If no open succeeds, the script goes on with its volume, which may have been overtaken.
    let Some(youngest) = opened.pop() else { return Ok(()) };
    model.views.clear();
    model.settle(&youngest)?;
    check(&youngest, model)?;
    for overtaken in opened.iter().chain([&*volume]) {
        let mut mtr = overtaken.begin();
        mtr.patch(PageId::ROOT, 0, b"too late");
        let Ok(late) = mtr.commit() else { continue };
        assert!(late.wait().is_err(), "an overtaken writer acknowledges a commit");
        assert!(!youngest.outcome(late.id())?, "an overtaken writer's commit is in the log");
    }
    *volume = youngest;
    check(volume, model)
}
