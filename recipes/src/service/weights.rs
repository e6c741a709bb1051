//! A Fenwick tree of weights for weighted picks. It updates, reads and searches prefix sums in logarithmic time.

/// A list of weights, stored as partial sums.
#[derive(Debug, Clone, Default)]
pub(super) struct WeightTree {
    /// Entry `n` (starting at 1) is the sum of the `n & -n` weights up to and including index `n - 1`.
    sums: Vec<u64>,
}

impl WeightTree {
    pub fn total(&self) -> u64 {
        self.prefix_sum(self.sums.len())
    }

    /// Returns the sum of the weights before this index.
    fn prefix_sum(&self, index: usize) -> u64 {
        let mut rest = index;
        let mut sum = 0;
        while rest > 0 {
            sum += self.sums[rest - 1];
            rest &= rest - 1;
        }
        sum
    }

    pub fn push(&mut self, weight: u64) {
        let number = self.sums.len() + 1;
        let covered = number.isolate_lowest_one();
        let below = self.prefix_sum(number - 1) - self.prefix_sum(number - covered);
        self.sums.push(below + weight);
    }

    /// Removes the last weight.
    pub fn pop(&mut self) {
        self.sums.pop();
    }

    pub fn set(&mut self, index: usize, was: u64, is: u64) {
        let mut number = index + 1;
        while let Some(sum) = self.sums.get_mut(number - 1) {
            *sum = *sum + is - was;
            number += number.isolate_lowest_one();
        }
    }

    /// Returns the index that `point` falls on when the weights are laid end to end. `point` must be below the total.
    pub fn index_at(&self, mut point: u64) -> usize {
        let mut index = 0;
        let mut step = self.sums.len().checked_next_power_of_two().unwrap_or(0);
        while step > 0 {
            if let Some(sum) = (index + step).checked_sub(1).and_then(|last| self.sums.get(last))
                && *sum <= point
            {
                index += step;
                point -= sum;
            }
            step /= 2;
        }
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_at_matches_a_plain_list() {
        let mut shares = WeightTree::default();
        let mut plain: Vec<u64> = Vec::new();
        for n in 0..300_u64 {
            match n % 5 {
                4 => {
                    shares.pop();
                    plain.pop();
                }
                3 => {
                    let index = usize::try_from(n * 7).unwrap() % plain.len();
                    shares.set(index, plain[index], n);
                    plain[index] = n;
                }
                _ => {
                    shares.push(n % 4);
                    plain.push(n % 4);
                }
            }
            assert_eq!(shares.total(), plain.iter().sum::<u64>());
            let points =
                plain.iter().enumerate().flat_map(|(index, weight)| (0..*weight).map(move |_| index));
            if n % 20 == 0 {
                for (point, index) in points.enumerate() {
                    assert_eq!(shares.index_at(point as u64), index);
                }
            }
        }
    }
}
