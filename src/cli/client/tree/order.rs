//! Puts sets after those that they depend on.

/// Returns the positions of `needs` in such an order, and otherwise as they are. Each entry has the
/// positions that it depends on. Fails with the positions on or behind a cycle.
pub(crate) fn after_dependencies(needs: &[Vec<usize>]) -> Result<Vec<usize>, Vec<usize>> {
    let (mut order, mut is_placed) = (Vec::new(), vec![false; needs.len()]);
    let mut left: Vec<_> = (0..needs.len()).collect();
    while !left.is_empty() {
        let is_free = |at: &usize| needs[*at].iter().all(|it| is_placed[*it]);
        let Some(next) = left.iter().position(is_free) else {
            return Err(left);
        };
        is_placed[left[next]] = true;
        order.push(left.remove(next));
    }
    Ok(order)
}
