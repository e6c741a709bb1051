//! Lends the controlling terminal to a command's process group, and takes it back with its original modes.
//!
//! The supervisor takes it back from the background, which works only while SIGTTOU is blocked (see tcsetpgrp(3)).

use std::fs::File;

use nix::errno::Errno;
use nix::sys::signal::killpg;
use nix::unistd::{Pid, tcgetpgrp, tcsetpgrp};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};

pub struct Terminal {
    device: File,
    /// The supervisor's process group: the job that the shell knows.
    owner: Pid,
    /// The command's process group.
    borrower: Pid,
    /// The modes to restore, while the terminal is lent.
    owners_modes: Option<Termios>,
    /// The modes that were set when the command last had the terminal.
    borrowers_modes: Option<Termios>,
}

impl Terminal {
    /// Opens the controlling terminal. Returns `None` if this process has none.
    pub fn open(owner: Pid, borrower: Pid) -> Option<Self> {
        // Without /dev, the terminal may still be available as standard input.
        let input = || rustix::io::fcntl_dupfd_cloexec(std::io::stdin(), 0).map(File::from);
        let device = File::open("/dev/tty").or_else(|_| input()).ok()?;
        tcgetpgrp(&device).ok()?;
        Some(Self { device, owner, borrower, owners_modes: None, borrowers_modes: None })
    }

    pub fn is_with_owner(&self) -> bool {
        tcgetpgrp(&self.device) == Ok(self.owner)
    }

    pub fn is_with_borrower(&self) -> bool {
        // A command that is a shell passes the terminal to its jobs, and may be killed before it takes it back.
        let is_abandoned = |group| self.owners_modes.is_some() && killpg(group, None) == Err(Errno::ESRCH);
        tcgetpgrp(&self.device).is_ok_and(|group| group == self.borrower || is_abandoned(group))
    }

    /// Saves the modes to restore later. Does nothing in the background, where the modes belong to another process.
    pub fn save_modes(&mut self) {
        if self.is_with_owner() {
            self.owners_modes = tcgetattr(&self.device).ok();
        }
    }

    /// Lends the terminal to the command if the supervisor has it. Returns whether the command has it now.
    pub fn lend(&mut self) -> bool {
        if self.is_with_owner() {
            self.save_modes();
            let modes = self.borrowers_modes.take();
            self.hand_to(self.borrower, modes.as_ref());
        }
        self.is_with_borrower()
    }

    /// Takes the terminal back if the command has it. Returns whether the command had it.
    pub fn take_back(&mut self) -> bool {
        let had_it = self.is_with_borrower();
        let modes = self.owners_modes.take();
        if had_it {
            self.borrowers_modes = tcgetattr(&self.device).ok();
            self.hand_to(self.owner, modes.as_ref());
        }
        had_it
    }

    /// Makes `group` the foreground group. Errors are ignored: they mean that the terminal is closed or the group is
    /// gone.
    fn hand_to(&self, group: Pid, modes: Option<&Termios>) {
        if let Some(modes) = modes {
            let _ = tcsetattr(&self.device, OptionalActions::Now, modes);
        }
        let _ = tcsetpgrp(&self.device, group);
    }
}
